package goclient

import (
	"context"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestObserveAcrossClusters checks that a new cluster's holder is reported, although its token is
// the same as that of the old cluster's holder.
func TestObserveAcrossClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, address := &hiddenCluster{t: t}, memnet.Address()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		next, stopObserving := iter.Pull2(h.client(memnet.Dial, address).Observe(ctx, "leader"))
		defer stopObserving()
		for _, value := range []string{"old", "new"} {
			stop := runMember(t, address, server.Config{DataDir: t.TempDir()})
			acquire(t, h.client(memnet.Dial, address).Client, "leader", client.Value(value), client.TTL(time.Hour))
			if holder, err, _ := next(); err != nil || holder.Token != 1 || holder.Value() != value {
				t.Fatalf("observed %+v, %v; want %s with token 1", holder, err, value)
			}
			stop()
			time.Sleep(time.Second)
		}
	})
}
