package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestFailedRenewalDoesNotSpin checks that a renewal that fails immediately is not retried
// immediately, which would keep a CPU busy while the client waits without a server.
func TestFailedRenewalDoesNotSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := clockwork.NewFakeClock()
		var tries atomic.Int64
		const most = 100 // about 20 are expected
		c, err := New([]string{"127.0.0.1:1"}, WithClock(clock), WithDialOptions(grpc.WithContextDialer(memnet.Dial), grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				if tries.Add(1) > most {
					<-ctx.Done() // time advances only while all goroutines are blocked
				}
				return open(ctx, desc, cc, method, opts...)
			})))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			c.Acquire(ctx, "lock", TTL(30*time.Second))
		}()
		defer func() { cancel(); <-ended }()
		tried := func() (is bool) {
			c.renewal.mu.Lock()
			defer c.renewal.mu.Unlock()
			return c.renewal.waits.nextWait != &c.renewal.waits && c.renewal.waits.nextWait.sent > 0
		}
		for n := 0; !tried(); n++ {
			if n == 10_000 {
				t.Fatal("the wait is not renewed")
			}
			clock.Advance(10 * time.Millisecond)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond) // does not advance the client's clock
		if n := tries.Load(); n > most {
			t.Errorf("it tried more than %d times", most)
		}
	})
}

// TestLateRenewalsAreBatchedSeparately checks that renewals that the server must write to its
// log first do not delay the others.
func TestLateRenewalsAreBatchedSeparately(t *testing.T) {
	const ttl = 9 * time.Second
	now := 100 * time.Second
	at := func(id uint64, ago time.Duration) *session { return &session{id: id, ttl: ttl, sent: now - ago} }
	waiting := func(request uint64, ago time.Duration) *wait {
		return &wait{request: request, ttl: ttl, lastAcked: now - ago}
	}
	list := makeBatches(now,
		[]*session{at(1, 3*time.Second), at(2, 5*time.Second), at(3, 4*time.Second), at(4, ttl/2)},
		[]*wait{waiting(5, 8*time.Second), waiting(6, 3*time.Second)})
	var got [][]uint64
	for _, r := range list {
		var ids []uint64
		for _, s := range r.sessions {
			ids = append(ids, s.id)
		}
		got = append(got, append(ids, r.requests...))
	}
	want := [][]uint64{{1, 3}, {2, 4}, {6}, {5}}
	if len(got) != len(want) {
		t.Fatalf("%v", got)
	}
	for i := range want {
		if len(got[i]) != len(want[i]) || got[i][0] != want[i][0] || got[i][len(got[i])-1] != want[i][len(want[i])-1] {
			t.Errorf("%v, want %v", got, want)
		}
	}
}

// TestRenewalBetweenTwoLosses checks a renewal response that is handled after the loss of a
// hold but before the loss of its lease, and so finds no lock.
func TestRenewalBetweenTwoLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New([]string{"127.0.0.1:1"}, WithDialOptions(grpc.WithContextDialer(memnet.Dial)))
		if err != nil {
			t.Fatal(err)
		}
		s := &session{id: 1, cluster: c.conns.cluster.Load(), ttl: time.Minute, implicit: true, onRenew: func(time.Time) {}}
		l := &Lock{client: c, session: s, token: 7, vouchedUntil: unlimited, names: []string{"a"}}
		s.locks = []*Lock{l}
		if err := c.renewal.add(t.Context(), s, report{start: c.now()}, nil); err != nil {
			t.Fatal(err)
		}
		const forced = pb.EndCause_END_CAUSE_FORCE_RELEASED
		c.renewal.handleLoss(s.cluster, &pb.Loss{LeaseId: 1, Token: 7, Cause: forced})
		c.renewal.applyRenewal(&batch{sessions: []*session{s}}, c.now(), &pb.KeepAliveResponse{Results: []*pb.KeepAliveResponse_Result{{LeaseId: 1}}}, nil)
		c.renewal.handleLoss(s.cluster, &pb.Loss{LeaseId: 1, Cause: forced})
		var lost *LostError
		if !errors.As(l.Err(), &lost) || lost.Cause != CauseForceReleased {
			t.Errorf("%v", l.Err())
		}
		c.Close() // not deferred, because a panic above would leave the mutex locked
	})
}

// TestReleaseRacesWithClusterChange checks that releasing a lock under a Lease compares
// clusters while holding renewal.mu. Only the race detector can detect a failure.
func TestReleaseRacesWithClusterChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New([]string{"127.0.0.1:1"}, WithDialOptions(grpc.WithContextDialer(memnet.Dial)), WithCallTimeout(time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for range 300 {
			c.conns.observeCluster(c.conns.cluster.Load(), "a")
			s := &session{id: 1, cluster: c.conns.cluster.Load(), ttl: time.Minute}
			l := &Lock{client: c, token: 1, vouchedUntil: unlimited, names: []string{"a"}}
			if err := c.renewal.add(t.Context(), s, report{start: c.now()}, nil); err != nil {
				t.Fatal(err)
			}
			if _, err := c.renewal.join(l, s, c.renewal.snapshot(s), false); err != nil {
				t.Fatal(err)
			}
			var group sync.WaitGroup
			group.Go(func() { l.Release(ended) })
			group.Go(func() { c.conns.observeCluster(c.conns.cluster.Load(), "b") })
			group.Wait()
		}
	})
}

// TestSessionTracksOldestTask checks that a session tracks its oldest task, which decides when
// renewals stop, whatever order the tasks finish in.
func TestSessionTracksOldestTask(t *testing.T) {
	var r renewal
	s := &session{}
	for _, added := range []time.Duration{1, 2, 2, 3, 4} {
		r.addTask(s, added)
	}
	for _, step := range []struct{ remove, oldest time.Duration }{{3, 1}, {2, 1}, {1, 2}, {2, 4}} {
		if r.removeTask(s, step.remove); s.tasks[0] != step.oldest {
			t.Fatalf("after removing %d: %d", step.remove, s.tasks)
		}
	}
}

// TestLossFromReplacedClusterIsIgnored checks a loss that a stream to the old cluster delivers
// after its lease ID has been reused by a session in the new cluster.
func TestLossFromReplacedClusterIsIgnored(t *testing.T) {
	c := newClient(WithOnWarning(func(Warning) {}))
	defer c.conns.close()
	old := c.conns.cluster.Load()
	c.conns.observeCluster(old, "a")
	c.conns.observeCluster(old, "b")
	s := &session{id: 1, cluster: c.conns.cluster.Load(), ttl: time.Minute}
	if err := c.renewal.add(t.Context(), s, report{start: c.now()}, nil); err != nil {
		t.Fatal(err)
	}
	if c.renewal.handleLoss(old, &pb.Loss{LeaseId: 1}); s.ended {
		t.Error("the old cluster has ended a lease of the new one")
	}
	if c.renewal.handleLoss(s.cluster, &pb.Loss{LeaseId: 1}); !s.ended {
		t.Error("the loss was not applied")
	}
}
