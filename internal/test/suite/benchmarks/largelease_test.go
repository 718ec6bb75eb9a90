//go:build linux

package benchmarks

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// BenchmarkEndLargeLease ends one lease with very many locks on three members, and reports how long that delays
// another client's grants. No holder with a TTL of 5 s may lose its lock. Run it with -benchtime 1x.
func BenchmarkEndLargeLease(b *testing.B) {
	for _, locks := range []int{50_000, 500_000} {
		for _, how := range []string{"revocation", "expiry"} {
			b.Run(fmt.Sprint(how, "/", locks), func(b *testing.B) { endLargeLease(b, locks, how == "revocation") })
		}
	}
}

func endLargeLease(b *testing.B, locks int, revokes bool) {
	g := process.NewGroup(b, nil, "--election-timeout", "200ms").Start()
	g.AwaitVoters(g.Members[0], 3)
	ctx, c := b.Context(), process.UntimedClient(b, g.Endpoints()...)
	id, stopRenewing := fillLease(b, c, pb.NewLockServiceClient(g.Leader().Connection()), locks)
	var holders []*client.Lock
	for i := range 10 {
		lock, err := process.UntimedClient(b, g.Endpoints()...).Acquire(ctx, fmt.Sprint("other/", i), client.TTL(5*time.Second))
		if err != nil {
			b.Fatal(err)
		}
		holders = append(holders, lock)
	}
	stopRenewing()
	var revocation sync.WaitGroup
	if revokes {
		revocation.Go(func() {
			if err := c.Admin().Revoke(ctx, id, ""); err != nil {
				b.Error(err)
			}
		})
	}
	longest, took := probeWhileFreeing(b, c, locks, len(holders))
	revocation.Wait()
	for _, lock := range holders {
		if err := lock.Err(); err != nil {
			b.Error(err)
		}
	}
	s, err := c.Admin().Status(ctx)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(longest.Milliseconds()), "longest-grant-ms")
	b.ReportMetric(took.Seconds(), "freed-in-s")
	b.ReportMetric(float64(s.History.Gaps), "history-gaps")
}

// fillLease creates a lease with the given number of locks, and renews it until stop is called.
func fillLease(b *testing.B, c *client.Client, leader pb.LockServiceClient, locks int) (id uint64, stop func()) {
	id, err := c.Admin().Grant(b.Context(), 10*time.Second)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	var renewals, workers sync.WaitGroup
	renewals.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			_, _ = c.Admin().KeepAlive(ctx, id) // if the lease expires, the acquisitions fail
		}
	})
	const concurrency = 256
	for worker := range concurrency {
		workers.Go(func() {
			for i := worker; i < locks && !b.Failed(); i += concurrency {
				request := &pb.AcquireRequest{Names: []string{fmt.Sprint("orders/", i)}, LeaseId: id, RequestId: uint64(i + 1)}
				if _, err := leader.Acquire(ctx, request); err != nil {
					b.Error(err)
				}
			}
		})
	}
	workers.Wait()
	return id, func() {
		cancel()
		renewals.Wait()
	}
}

// probeWhileFreeing acquires a lock again and again until only the others remain. It returns the longest
// acquisition, and the time since the first lock of the large lease was freed.
func probeWhileFreeing(b *testing.B, c *client.Client, locks, others int) (longest, took time.Duration) {
	for began := time.Now(); !b.Failed(); time.Sleep(5 * time.Millisecond) {
		asked := time.Now()
		lock, err := c.Acquire(b.Context(), "probe")
		if err != nil {
			b.Fatal(err)
		}
		longest = max(longest, time.Since(asked))
		if err := lock.Release(b.Context()); err != nil {
			b.Fatal(err)
		}
		s, err := c.Admin().Status(b.Context())
		switch {
		case err != nil:
			b.Fatal(err)
		case s.Locks >= int64(locks+others):
			began = time.Now()
		case s.Locks <= int64(others):
			return longest, time.Since(began)
		}
	}
	return longest, 0
}
