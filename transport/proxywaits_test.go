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

// loaded is a leader where acquisitions wait. It counts the renewals of waits and
// the leases in them, and abandons answered ones when it is told to.
type loaded struct {
	Cluster
	grpc.ClientConnInterface
	renewals, renewed, abandoning, abandoned atomic.Int64
	answers                                  chan struct{} // closed: Abandon is answered
}

func (l *loaded) Leader(context.Context, int) (grpc.ClientConnInterface, context.Context, error) {
	return l, context.Background(), nil
}

func (l *loaded) Invoke(ctx context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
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

func elsewhere(context.Context, any) (any, error) { return nil, lease.ErrNotLeader }

// TestNamedWaitsAreRenewedTogether: one message renews all waits that are due, not
// one each: a member could not keep up with 8,000 waits of 100 ms.
func TestNamedWaitsAreRenewedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &loaded{answers: make(chan struct{})}
		close(leader.answers)
		stopping, stop := context.WithCancel(context.Background())
		f := newForwarder(leader, nil, newGate(Access{}, nil), stopping, nil, time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		var waits sync.WaitGroup
		const many = 1000
		for range many {
			waits.Go(func() {
				f.anonymous(ctx, &pb.AcquireRequest{Ttl: durationpb.New(300 * time.Millisecond), WaitForever: true},
					&grpc.UnaryServerInfo{FullMethod: pb.LockService_Acquire_FullMethodName}, elsewhere)
			})
		}
		soonTrue(t, "each is renewed a few times", func() bool { return leader.renewed.Load() > 5*many })
		if n, of := leader.renewals.Load(), leader.renewed.Load(); n > of/100 {
			t.Errorf("%d messages for %d renewals", n, of)
		}
		cancel()
		waits.Wait()
		soonTrue(t, "each wait is abandoned", func() bool { return leader.abandoned.Load() == many })
		soonTrue(t, "nothing is renewed any more", func() bool {
			f.waits.mu.Lock()
			defer f.waits.mu.Unlock()
			return len(f.waits.waits) == 0 && f.waits.giving == 0
		})
		stop()
		f.background.Wait()
	})
}

// TestWhatIsToBeAbandonedIsBounded: waits that end while nobody answers keep a
// few bytes each, up to a bound, and not a goroutine.
func TestWhatIsToBeAbandonedIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &loaded{answers: make(chan struct{})}
		stopping, stop := context.WithCancel(context.Background())
		f := newForwarder(leader, nil, newGate(Access{}, nil), stopping, nil, time.Minute)
		for i := range uint64(mostSettled + settlers + 1000) {
			f.waits.settle(&pb.AcquireRequest{RequestId: i + 1}, "")
		}
		soonTrue(t, "some are being abandoned", func() bool { return leader.abandoning.Load() == settlers })
		f.waits.mu.Lock()
		kept := len(f.waits.ended)
		f.waits.mu.Unlock()
		if kept > mostSettled {
			t.Errorf("%d are kept, more than %d", kept, mostSettled)
		}
		close(leader.answers)
		soonTrue(t, "all that were kept are abandoned", func() bool {
			f.waits.mu.Lock()
			defer f.waits.mu.Unlock()
			return f.waits.giving == 0
		})
		if n := leader.abandoned.Load(); n < mostSettled {
			t.Errorf("%d were abandoned", n)
		}
		stop()
		f.background.Wait()
	})
}

// TestEachConnectionHasItsPartOfALane: when one client has filled what this
// node forwards, another one's calls are forwarded all the same.
func TestEachConnectionHasItsPartOfALane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForwarder(&queueing{}, nil, newGate(Access{}, nil), context.Background(), nil, time.Second)
		s := &Server{limiter: limits.New(limits.Config{})}
		one, other := &conn{server: s}, &conn{server: s}
		for range 2 {
			s.limiter.Wrap(nil, nil, nil, nil)
		}
		for range maxForwarded {
			if _, ok := f.enter(one, laneKeep); !ok {
				t.Fatal("there is no room before the bound")
			}
		}
		if _, ok := f.enter(one, laneKeep); ok {
			t.Error("there is room beyond the bound")
		}
		leave, ok := f.enter(other, laneKeep)
		if !ok {
			t.Fatal("one client has shut out another")
		}
		leave()
		if n := other.forwarded[laneKeep].Load(); n != 0 {
			t.Errorf("%d calls are counted after they have ended", n)
		}
	})
}
