package client_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/distlock/distlock/client"
)

// An urgent job preempts a batch job, which saves its progress and hands the lock over.
func ExampleReplace() {
	address, stop := endpoint()
	defer stop()
	ctx := context.Background()
	c, err := client.New([]string{address})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	batch, err := c.Acquire(ctx, "gpu", client.Owner("batch"))
	if err != nil {
		log.Fatal(err)
	}
	done := make(chan error)
	go func() {
		select {
		case <-batch.Recalled():
			recall, _ := batch.Recall()
			fmt.Println("batch job yields to", recall.By)
			done <- batch.GiveBack(ctx)
		case <-batch.Done():
			done <- batch.Err()
		}
	}()

	urgent, err := c.Acquire(ctx, "gpu", client.Owner("alice"),
		client.Replace(client.RecallRequest{Within: 20 * time.Second, By: "alice"}))
	if err != nil {
		log.Fatal(err)
	}
	defer urgent.Release(ctx)
	if err := <-done; err != nil {
		log.Fatal(err)
	}
	fmt.Println("urgent job has a higher token:", urgent.Token() > batch.Token())
	// Output:
	// batch job yields to alice
	// urgent job has a higher token: true
}
