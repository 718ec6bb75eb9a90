package goclient

import (
	"fmt"
	"testing"

	"github.com/distlock/distlock/client"
)

// lockState returns the tokens of a lock's holders and its number of waiters.
func lockState(t *testing.T, c *client.Client, name string) (tokens []uint64, waiters int) {
	t.Helper()
	info, err := c.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range info.Holders {
		tokens = append(tokens, uint64(h.Token))
	}
	return tokens, info.WaiterCount
}

func waitForWaiters(t *testing.T, c *client.Client, name string, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d requests wait for %q", n, name), func() bool {
		_, waiters := lockState(t, c, name)
		return waiters == n
	})
}

// firstInLine returns the lease of the first waiter for a lock.
func firstInLine(t *testing.T, c *client.Client, name string) uint64 {
	t.Helper()
	info, err := c.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return info.Waiters[0].LeaseID
}

func waitUntilFree(t *testing.T, c *client.Client, name string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%q is free", name), func() bool {
		tokens, waiters := lockState(t, c, name)
		return len(tokens) == 0 && waiters == 0
	})
}
