package goclient

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// The conformance suite combines one late response with each way in which a hold can end. These
// tests cover what only the Go client has, or what needs control of its clock.

const (
	lateTTL         = 12 * time.Second
	acquireMethod   = pb.LockService_Acquire_FullMethodName
	keepAliveMethod = pb.LeaseService_KeepAlive_FullMethodName
)

// lateScene has a holder whose unary responses the test can withhold, and an operator.
type lateScene struct {
	*testing.T
	holder, operator *client.Client
	machine          sleeper
	renewals         atomic.Int64

	mu       sync.Mutex
	withheld map[string]chan struct{} // by method; delays the next response until it is closed
	failing  map[string]error         // by method; replaces every response
}

func runLateScene(t *testing.T, fn func(s *lateScene)) {
	synctest.Test(t, func(t *testing.T) {
		address := memnet.Address()
		serveAt(t, address, "")
		s := &lateScene{T: t, withheld: make(map[string]chan struct{}), failing: make(map[string]error)}
		s.machine.start = time.Now()
		s.operator = clientOf(t, address)
		s.holder = clientOf(t, address, client.WithUnary(), withTimeline(s.machine.now), onCalls(s.intercept), client.WithOnWarning(func(client.Warning) {}))
		fn(s)
	})
}

func (s *lateScene) intercept(ctx context.Context, method string, call func(context.Context) error) error {
	if method == keepAliveMethod {
		s.renewals.Add(1)
	}
	s.mu.Lock()
	gate, failure := s.withheld[method], s.failing[method]
	delete(s.withheld, method)
	s.mu.Unlock()
	err := call(ctx)
	if gate != nil {
		<-gate
	}
	if failure != nil {
		return failure
	}
	return err
}

// withhold delays the next response to a method until deliver is called.
func (s *lateScene) withhold(method string) (deliver func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	gate := make(chan struct{})
	s.withheld[method] = gate
	deliver = sync.OnceFunc(func() {
		close(gate)
		synctest.Wait()
	})
	s.Cleanup(deliver)
	return deliver
}

// fail makes later calls of a method fail after the server has executed them.
func (s *lateScene) fail(method string, code codes.Code) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failing[method] = status.Error(code, "injected")
}

func (s *lateScene) grant(c *client.Client) *client.Lease {
	s.Helper()
	lease, err := c.Grant(s.Context(), lateTTL)
	if err != nil {
		s.Fatal(err)
	}
	return lease
}

func (s *lateScene) acquireUnder(lease *client.Lease, name string, opts ...client.LeaseAcquireOption) *client.Lock {
	s.Helper()
	l, err := lease.Acquire(s.Context(), name, opts...)
	if err != nil {
		s.Fatal(err)
	}
	return l
}

// acquireLate runs an acquisition whose response arrives only after meanwhile has returned.
func (s *lateScene) acquireLate(acquire func() (*client.Lock, error), meanwhile func()) (l *client.Lock, err error) {
	deliver := s.withhold(acquireMethod)
	var call sync.WaitGroup
	call.Go(func() { l, err = acquire() })
	synctest.Wait()
	meanwhile()
	deliver()
	call.Wait()
	return l, err
}

func (s *lateScene) isFree(name string) bool {
	tokens, _ := lockState(s.T, s.operator, name)
	return len(tokens) == 0
}

func (s *lateScene) wantLost(err error, cause client.Cause) {
	s.Helper()
	if lost, ok := errors.AsType[*client.LostError](err); !ok || lost.Cause != cause {
		s.Errorf("error = %v, want a loss with the cause %s", err, cause)
	}
}

// TestLossIsFinal suspends the machine past a deadline while a renewal's response is in flight.
// Whatever notices first, the lock stays lost, and the client revokes the renewed lease.
func TestLossIsFinal(t *testing.T) {
	for name, reportsLoss := range map[string]func(*client.Lease, *client.Lock) bool{
		"Lock.Err":        func(_ *client.Lease, l *client.Lock) bool { return l.Err() != nil },
		"Lock.Remaining":  func(_ *client.Lease, l *client.Lock) bool { return l.Remaining() == 0 },
		"shared handle":   func(_ *client.Lease, l *client.Lock) bool { return l.Share().Err() != nil },
		"Lease.Err":       func(lease *client.Lease, _ *client.Lock) bool { return lease.Err() != nil },
		"Lease.Remaining": func(lease *client.Lease, _ *client.Lock) bool { return lease.Remaining() == 0 },
		"the response":    nil,
	} {
		t.Run(name, func(t *testing.T) {
			runLateScene(t, func(s *lateScene) {
				lease := s.grant(s.holder)
				l := s.acquireUnder(lease, "a", client.LockDelay(time.Minute))
				deliver := s.withhold(keepAliveMethod)
				time.Sleep(lateTTL/3 + time.Millisecond)
				s.machine.slept.Add(int64(lateTTL * 7 / 12))
				if reportsLoss != nil {
					if !reportsLoss(lease, l) || l.Context().Err() == nil {
						s.Errorf("after the deadline, the lock's context has the error %v", l.Context().Err())
					}
				}
				deliver()
				s.wantLost(context.Cause(l.Context()), client.CauseUnreachable)
				s.wantLost(lease.Err(), client.CauseUnreachable)
				if s.isFree("a") {
					s.Error("the lock was freed before the holder had time to stop")
				}
				time.Sleep(lateTTL / 3)
				info, err := s.operator.Get(s.Context(), "a")
				if err != nil || len(info.Holders) != 0 || info.DelayRemaining == 0 {
					s.Errorf("lock = %+v, %v; want it in its lock-delay", info, err)
				}
			})
		})
	}
}

// TestRenewalInFlightDoesNotVouch checks that a lock keeps its lease's earlier deadline until a
// later renewal succeeds. If none does, the client releases it, although the lease lives on.
func TestRenewalInFlightDoesNotVouch(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		lease := s.grant(s.holder)
		deliver := s.withhold(keepAliveMethod)
		time.Sleep(lateTTL / 3)
		synctest.Wait()
		l := s.acquireUnder(lease, "a")
		deliver()
		if l.Remaining() != lateTTL/2 || lease.Remaining() != lateTTL*5/6 {
			s.Fatalf("the lock has %v left and its lease %v, want half and five sixths of the TTL", l.Remaining(), lease.Remaining())
		}
		s.fail(keepAliveMethod, codes.Unavailable)
		s.wantLost(waitForLoss(s.T, l), client.CauseUnreachable)
		s.fail(keepAliveMethod, codes.OK)
		time.Sleep(lateTTL / 2)
		if !s.isFree("a") || lease.Err() != nil {
			s.Errorf("free = %t, and the lease has the error %v; want only the lock released", s.isFree("a"), lease.Err())
		}
	})
}

// TestOnlyDoubtfulGrantsAreVerified checks that a prompt grant costs no renewal, and that late ones
// share theirs.
func TestOnlyDoubtfulGrantsAreVerified(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		lease := s.grant(s.holder)
		s.acquireUnder(lease, "prompt", client.AtMost(time.Second))
		if n := s.renewals.Load(); n != 0 {
			s.Errorf("a prompt grant cost %d renewals", n)
		}
		blocker := acquire(s.T, s.operator, "a")
		var waiters sync.WaitGroup
		for range 50 {
			waiters.Go(func() {
				l, err := lease.Acquire(s.Context(), "a", client.Shared())
				if err != nil || l.Remaining() != lateTTL*5/6 {
					s.Errorf("a late grant has the error %v, or not the time from a new renewal", err)
				}
			})
		}
		time.Sleep(lateTTL + time.Second)
		before, deliver := s.renewals.Load(), s.withhold(keepAliveMethod)
		blocker.Release(s.Context())
		synctest.Wait()
		deliver()
		waiters.Wait()
		if n := s.renewals.Load() - before; n > 2 {
			s.Errorf("50 late grants cost %d renewals, want at most 2", n)
		}
	})
}

// TestLateGrantAmongManyLosses checks grants whose loss, if any, no renewal lists any more. The
// holder may not check tokens.
func TestLateGrantAmongManyLosses(t *testing.T) {
	for _, atMost := range []time.Duration{time.Second, time.Hour} {
		runLateScene(t, func(s *lateScene) {
			s.fail(pb.LockService_CheckToken_FullMethodName, codes.PermissionDenied)
			lease := s.grant(s.holder)
			l, err := s.acquireLate(func() (*client.Lock, error) { return lease.Acquire(s.Context(), "a", client.AtMost(atMost)) }, func() {
				for i := range 70 {
					s.acquireUnder(lease, fmt.Sprint(i), client.AtMost(2*time.Second))
				}
				time.Sleep(lateTTL)
			})
			if atMost == time.Second {
				s.wantLost(err, client.CauseOverdue)
				return
			}
			time.Sleep(2 * lateTTL)
			if err != nil || l.Err() != nil {
				s.Errorf("a live grant has the error %v, or was not kept", err)
			}
		})
	}
}

// TestLateGrantUnderFollowedLease checks a hold that was recalled and ended while its grant was in
// flight, under a lease that another client keeps renewing.
func TestLateGrantUnderFollowedLease(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		under := client.UnderLeaseID(s.grant(s.operator).ID())
		_, err := s.acquireLate(func() (*client.Lock, error) { return s.holder.Acquire(s.Context(), "a", under) }, func() {
			if err := s.operator.Recall(s.Context(), "a", client.RecallRequest{}); err != nil {
				s.Fatal(err)
			}
			acquire(s.T, s.operator, "a")
		})
		s.wantLost(err, client.CauseRecalled)
	})
}

// TestFollowedLockIsReleasedAfterLoss checks that a lock that the client has given up does not stay
// held under the other client's lease.
func TestFollowedLockIsReleasedAfterLoss(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		under := client.UnderLeaseID(s.grant(s.operator).ID())
		l := acquire(s.T, s.holder, "a", under)
		acquire(s.T, s.holder, "left", under, client.NoRenew())
		s.fail(pb.LeaseService_Get_FullMethodName, codes.Internal)
		s.wantLost(waitForLoss(s.T, l), client.CauseUnreachable)
		time.Sleep(lateTTL / 2)
		if !s.isFree("a") || s.isFree("left") {
			s.Errorf("free = %t and %t, want only the lock without NoRenew released", s.isFree("a"), s.isFree("left"))
		}
	})
}

// TestUnverifiedGrantIsAbandoned checks that TryAcquire gives up on a verification after the call
// timeout, and leaves nothing behind.
func TestUnverifiedGrantIsAbandoned(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		lease, err := s.holder.Grant(s.Context(), time.Hour)
		if err != nil {
			s.Fatal(err)
		}
		s.fail(keepAliveMethod, codes.Unavailable)
		began := time.Now()
		_, err = s.acquireLate(func() (*client.Lock, error) { return lease.TryAcquire(s.Context(), "a", client.AtMost(time.Minute)) },
			func() { time.Sleep(4 * time.Second) })
		synctest.Wait()
		if took := time.Since(began); !errors.Is(err, client.ErrUnavailable) || took > 15*time.Second || !s.isFree("a") {
			s.Errorf("TryAcquire = %v after %v, and free = %t; want ErrUnavailable and a free lock", err, took, s.isFree("a"))
		}
	})
}

// TestLateLeaseIsRenewedFirst checks that Grant does not return a lease that is about to be lost.
func TestLateLeaseIsRenewedFirst(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		deliver := s.withhold(pb.LeaseService_Grant_FullMethodName)
		granted := make(chan time.Duration)
		go func() {
			lease, err := s.holder.Grant(s.Context(), lateTTL)
			if err != nil {
				s.Error(err)
				close(granted)
				return
			}
			granted <- lease.Remaining()
		}()
		time.Sleep(lateTTL * 11 / 12)
		deliver()
		if left := <-granted; left != lateTTL*5/6 {
			s.Errorf("the new lease has %v left, want five sixths of the TTL", left)
		}
	})
}

// TestLeaseKeepsLocksAtHighLatency checks the documented minimum TTL of three round trips, with
// grants that arrive at every phase of the renewal cycle.
func TestLeaseKeepsLocksAtHighLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := memnet.Address()
		serveAt(t, address, "")
		c := clientOf(t, address, client.WithUnary(), client.WithOnWarning(func(client.Warning) {}),
			onCalls(func(ctx context.Context, _ string, call func(context.Context) error) error {
				defer time.Sleep(lateTTL/3 - time.Millisecond)
				return call(ctx)
			}))
		lease, err := c.Grant(t.Context(), lateTTL)
		if err != nil {
			t.Fatal(err)
		}
		var holders sync.WaitGroup
		for i := range 100 {
			time.Sleep(lateTTL / 37)
			holders.Go(func() {
				l, err := lease.Acquire(t.Context(), fmt.Sprint(i))
				if err == nil {
					time.Sleep(2 * lateTTL)
					err = l.Err()
				}
				if err != nil {
					t.Errorf("lock %d: %v", i, err)
				}
			})
		}
		holders.Wait()
	})
}

// TestShortestGrantIsNotRenewedInALoop reports a TTL of 1 ns, as a server does to a retry at a recall's deadline.
// Virtual time would never advance if the client renewed it without a pause.
func TestShortestGrantIsNotRenewedInALoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var renewals atomic.Int64
		shorten := func(ctx context.Context, method string, req, resp any, conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if method == keepAliveMethod && renewals.Add(1) > 10 {
				time.Sleep(time.Second) // ends the loop
			}
			err := call(ctx, method, req, resp, conn, opts...)
			if granted, ok := resp.(*pb.AcquireResponse); ok && err == nil {
				granted.Hold.Ttl = durationpb.New(1)
			}
			return err
		}
		address := memnet.Address()
		serveAt(t, address, "")
		c := clientOf(t, address, client.WithUnary(), client.WithDialOptions(grpc.WithChainUnaryInterceptor(shorten)), client.WithOnWarning(func(client.Warning) {}))
		<-acquire(t, c, "job").Done()
		if n := renewals.Load(); n > 1 {
			t.Errorf("renewals = %d, want at most 1", n)
		}
	})
}
