// Command worker divides the items in its arguments until its input ends, and prints when each starts and stops. worker.py does the same.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/distlock/distlock/client"
)

func main() {
	ctx, leave := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		leave()
	}()
	locks, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	err = locks.Divide(ctx, "g", client.FixedItems(os.Args[1:]...), func(ctx context.Context, item string, _ *client.Lock) error {
		fmt.Println(os.Getenv("WORKER"), "starts", item)
		<-ctx.Done()
		fmt.Println(os.Getenv("WORKER"), "stops", item)
		return nil
	}, client.Settle(0), client.RefreshItems(100*time.Millisecond))
	if ctx.Err() == nil {
		log.Fatal(err)
	}
}
