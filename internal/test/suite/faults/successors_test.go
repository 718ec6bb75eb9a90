//go:build full && linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/suite/faults/rival"
)

// successors is a workload in which two clients repeatedly replace each other as a lock's holder
// while a third waits in the queue. The third may get the lock only when a handover is rejected
// because the successor's call is not connected at that moment.
type successors struct {
	t       *testing.T
	ttl     time.Duration
	done    atomic.Int64
	refused atomic.Int64
	ended   atomic.Bool

	replacing, waiting sync.WaitGroup
	cancel             context.CancelFunc
}

// startSuccessors starts the workload. It also returns the three clients' networks.
func startSuccessors(t *testing.T, endpoints []string) (_ workload, nets []*nettest.Faulty) {
	ctx, cancel := context.WithCancel(t.Context())
	s := &successors{t: t, ttl: time.Hour, cancel: cancel}
	var clients []*client.Client
	for i := range 3 {
		net := nettest.New(t, endpoints...)
		servers, dial := rival.Through(net.Pairs(endpoints))
		c := process.NewClient(t, servers, dial, client.WithOwner(fmt.Sprint(i)), client.WithCallTimeout(time.Hour))
		nets, clients = append(nets, net), append(clients, c)
	}
	t.Cleanup(s.stop)
	locks := 2
	if explore.Long() {
		// If the leader's death drops a recall, the holder learns of it at its next renewal.
		locks, s.ttl = 20, 30*time.Second
	}
	for i := range locks {
		name := fmt.Sprint("replaced/", i)
		held, err := clients[0].Acquire(ctx, name, client.TTL(s.ttl))
		if err != nil {
			t.Fatal(err)
		}
		var over atomic.Bool
		var passed, refused atomic.Int64
		s.waiting.Go(func() {
			for ctx.Err() == nil {
				if l, err := clients[2].Acquire(ctx, name, client.TTL(s.ttl)); err == nil {
					if !over.Load() {
						passed.Add(1)
					}
					l.Release(context.WithoutCancel(ctx))
				}
			}
		})
		s.replacing.Go(func() {
			for n := 1; !s.ended.Load() && ctx.Err() == nil && held != nil; n++ {
				held = s.replace(ctx, held, clients[n%2], &refused)
			}
			over.Store(true)
			if held != nil {
				held.Release(ctx)
			}
			if n := passed.Load(); n > refused.Load() {
				t.Errorf("%s went %d times to the queued client, but only %d handovers were rejected", name, n, refused.Load())
			}
			s.refused.Add(refused.Load())
		})
	}
	return workload{name: "replaced holders", progress: func() int { return int(s.done.Load()) }, finish: func() {
		s.stop()
		t.Logf("rejected handovers: %d", s.refused.Load())
	}}, nets
}

// replace has a client replace the holder. It returns the new hold, or nil on failure.
func (s *successors) replace(ctx context.Context, held *client.Lock, by *client.Client, refused *atomic.Int64) *client.Lock {
	next := make(chan *client.Lock)
	go func() {
		l, err := by.Acquire(ctx, held.Name(), client.TTL(s.ttl), client.Replace(client.RecallRequest{Within: time.Hour}),
			client.Owner(fmt.Sprint("after ", held.Token()))) // a new owner, because a replaced owner does not replace its successor
		if err == nil && held.Err() == nil {
			s.t.Errorf("two clients hold %s: tokens %d and %d", held.Name(), held.Token(), l.Token())
		}
		next <- l
	}()
	select {
	case <-held.Recalled():
	case <-held.Done():
		s.t.Errorf("%s was lost: %v", held.Name(), held.Err())
	case <-ctx.Done():
	}
	recall, _ := held.Recall()
	err := held.HandOver(ctx, recall.ToLeaseID)
	if errors.Is(err, client.ErrNotWaiting) {
		refused.Add(1)
	}
	l := <-next
	switch {
	case ctx.Err() != nil:
		return nil
	case l == nil || err != nil && !errors.Is(err, client.ErrNotWaiting):
		s.t.Errorf("%s was not handed over: %v", held.Name(), err)
		return nil
	case err != nil:
		return l
	}
	k, err := by.Get(ctx, l.Name())
	if ctx.Err() == nil && (err != nil || len(k.Holders) != 1 || k.Holders[0].Token != l.Token() || k.Holders[0].HandedOverBy != held.Token()) {
		s.t.Errorf("%s: token %d was not handed over by %d: %v %+v", l.Name(), l.Token(), held.Token(), err, k.Holders)
	}
	s.done.Add(1)
	return l
}

// stop stops the workload and leaves no lock held.
func (s *successors) stop() {
	s.ended.Store(true)
	s.replacing.Wait()
	s.cancel()
	s.waiting.Wait()
}
