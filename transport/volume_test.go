//go:build full

package transport

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestOrdinaryClientsAreNotSlowed checks that a connection can complete or cancel thousands of
// concurrent calls without being paused.
func TestOrdinaryClientsAreNotSlowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := serve(t, Config{Manager: startManagerWith(t, lease.Bounds{})})
		const calls = 8000
		began := time.Now()
		var group sync.WaitGroup
		for range calls {
			group.Go(func() {
				if _, err := r.locks().Get(t.Context(), &pb.GetRequest{Name: strings.Repeat("a", 250)}); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		for range calls {
			group.Go(func() { r.locks().Acquire(ctx, benchAcquire(1)) })
		}
		synctest.Wait()
		cancel()
		group.Wait()
		r.checkIdle(t)
		if took := time.Since(began); took > 0 {
			t.Errorf("the server paused for %v", took)
		}
	})
}
