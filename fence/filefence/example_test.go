//go:build unix

package filefence_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/filefence"
)

// Bob holds the lock and writes a report. Alice, the previous holder, writes late and is rejected.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "reports")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	guard, err := filefence.New(dir)
	if err != nil {
		log.Fatal(err)
	}
	if err := guard.Check(ctx); err != nil { // checks permissions and file locking
		log.Fatal(err)
	}

	// In a real program, these come from client.Lock.Pass.
	alice, bob := fence.Pass{Token: 7, Floor: 7}, fence.Pass{Token: 8, Floor: 8}
	fmt.Println(guard.Write(ctx, "daily.csv", bob, filefence.Bytes([]byte("bob's"), 0o644)))
	fmt.Println(guard.Write(ctx, "daily.csv", alice, filefence.Bytes([]byte("alice's"), 0o644)))

	text, err := os.ReadFile(guard.Path("daily.csv"))
	fmt.Println(string(text), err)
	// Output:
	// <nil>
	// resource "daily.csv": token 7 is stale, the resource has seen 8
	// bob's <nil>
}
