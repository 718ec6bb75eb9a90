//go:build full && linux

package faults

import (
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestKilledServerKeepsQueueOrder checks that waiters keep their queue positions across kill -9.
// An HTTP request without a request ID loses its position, because it cannot be retried.
func TestKilledServerKeepsQueueOrder(t *testing.T) {
	t.Parallel()
	http := process.FreeAddress(t)
	srv := process.StartServer(t, "--data-dir", t.TempDir(), "--http-address", http)
	ctx, c := t.Context(), srv.Client()
	first, err := c.Acquire(ctx, "place", client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	queued := func(n int) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
			info, err := c.Get(ctx, "place")
			return err == nil && info.WaiterCount == n
		})
	}
	go process.HTTPCall(ctx, http, "/v1/locks/acquire", `{"names":["place"],"ttl":"1h","waitForever":true}`)
	queued(1)
	const waiters = 5
	order := make(chan int, waiters)
	for n := range waiters {
		go func() {
			lock, err := c.Acquire(ctx, "place", client.TTL(time.Hour))
			if err != nil {
				t.Error(err)
			}
			order <- n
			if err == nil {
				lock.Release(ctx)
			}
		}()
		queued(n + 2)
	}
	srv.Kill()
	srv.Start()
	queued(waiters)
	if err := first.Release(ctx); err != nil {
		t.Errorf("a release after the restart: %v", err)
	}
	for want := range waiters {
		if n := <-order; n != want {
			t.Errorf("waiter %d was served instead of waiter %d", n, want)
		}
	}
}
