package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/transport/limits"
)

// countingLeader is a leader on which acquisitions wait. It counts renewal messages and the
// requests in them, and blocks Abandon calls until answers is closed.
type countingLeader struct {
	Cluster
	grpc.ClientConnInterface
	renewals, renewed, abandoning, abandoned atomic.Int64
	answers                                  chan struct{} // close to let Abandon return
}

func (l *countingLeader) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	return l, context.Background(), nil
}

func (l *countingLeader) Invoke(ctx context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	switch r := req.(type) {
	case *pb.AcquireRequest:
		<-ctx.Done()
		return toStatus(ctx.Err())
	case *pb.KeepAliveRequest:
		l.renewals.Add(1)
		l.renewed.Add(int64(len(r.GetRequestIds())))
	case *pb.AbandonRequest:
		l.abandoning.Add(1)
		defer l.abandoning.Add(-1)
		select {
		case <-l.answers:
		case <-ctx.Done():
			return toStatus(ctx.Err())
		}
		l.abandoned.Add(1)
	}
	return nil
}

func notLeaderHandler(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }

// TestProxyWaitsAreRenewedInBatches checks that one message renews all waits that are due. With
// one message each, a member could not keep up with 8,000 waits that have a 100 ms TTL.
func TestProxyWaitsAreRenewedInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &countingLeader{answers: make(chan struct{})}
		close(leader.answers)
		stopping, stop := context.WithCancel(context.Background())
		f := newForwarder(leader, roleManager{}, newGate(Access{}, nil), stopping, nil, time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		var waits sync.WaitGroup
		const many = 1000
		for range many {
			waits.Go(func() {
				f.anonymous(ctx, &pb.AcquireRequest{Ttl: durationpb.New(300 * time.Millisecond), WaitForever: true},
					&grpc.UnaryServerInfo{FullMethod: pb.LockService_Acquire_FullMethodName}, notLeaderHandler)
			})
		}
		eventually(t, "each is renewed a few times", func() bool { return leader.renewed.Load() > 5*many })
		if n, of := leader.renewals.Load(), leader.renewed.Load(); n > of/100 {
			t.Errorf("%d messages for %d renewals", n, of)
		}
		cancel()
		waits.Wait()
		eventually(t, "each wait is abandoned", func() bool { return leader.abandoned.Load() == many })
		eventually(t, "nothing is renewed any more", func() bool {
			f.waits.mu.Lock()
			defer f.waits.mu.Unlock()
			return len(f.waits.waits) == 0 && f.waits.abandoners == 0
		})
		stop()
		f.background.Wait()
	})
}

// TestAbandonQueueIsLimited checks that waits that end while no leader responds cost a few bytes
// each, up to a limit, rather than a goroutine each.
func TestAbandonQueueIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &countingLeader{answers: make(chan struct{})}
		stopping, stop := context.WithCancel(context.Background())
		f := newForwarder(leader, roleManager{}, newGate(Access{}, nil), stopping, nil, time.Minute)
		for i := range uint64(maxEnded + maxAbandoners + 1000) {
			f.waits.abandonLater(&pb.AcquireRequest{RequestId: i + 1}, "")
		}
		eventually(t, "some are being abandoned", func() bool { return leader.abandoning.Load() == maxAbandoners })
		f.waits.mu.Lock()
		kept := len(f.waits.ended)
		f.waits.mu.Unlock()
		if kept > maxEnded {
			t.Errorf("%d are kept, more than %d", kept, maxEnded)
		}
		close(leader.answers)
		eventually(t, "all that were kept are abandoned", func() bool {
			f.waits.mu.Lock()
			defer f.waits.mu.Unlock()
			return f.waits.abandoners == 0
		})
		if n := leader.abandoned.Load(); n < maxEnded {
			t.Errorf("%d were abandoned", n)
		}
		stop()
		f.background.Wait()
	})
}

// TestEachConnectionGetsShareOfLane checks that a client's calls are still forwarded after another
// client has filled the lane.
func TestEachConnectionGetsShareOfLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForwarder(&queueingLeader{}, nil, newGate(Access{}, nil), context.Background(), nil, time.Second)
		s := &Server{limiter: limits.New(limits.Config{})}
		one, other := &conn{server: s}, &conn{server: s}
		for range 2 {
			s.limiter.Wrap(nil, nil, nil, nil)
		}
		for range maxForwarded {
			if _, ok := f.enter(one, laneRenew); !ok {
				t.Fatal("a call below the limit was rejected")
			}
		}
		if _, ok := f.enter(one, laneRenew); ok {
			t.Error("a call beyond the limit was admitted")
		}
		leave, ok := f.enter(other, laneRenew)
		if !ok {
			t.Fatal("one client has shut out another")
		}
		leave()
		if n := other.forwarded[laneRenew].Load(); n != 0 {
			t.Errorf("%d calls are counted after they have ended", n)
		}
	})
}
