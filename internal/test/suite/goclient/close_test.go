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

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestCloseEndsWaitsAndHolds checks that after Close the client has no queued requests or holds,
// no lock-delay is running, and every context is canceled.
func TestCloseEndsWaitsAndHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unary := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			opts := withUnaryIf(unary)
			other := s.Client(t)
			c, err := newClient([]string{s.Endpoint}, append(opts, client.WithClock(s.Clock))...)
			if err != nil {
				t.Fatal(err)
			}
			first := acquire(t, other, "a")
			lease, err := c.Grant(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			var locks []*client.Lock
			for i := range 20 {
				locks = append(locks, acquire(t, c, fmt.Sprint("own", i), client.LockDelay(time.Hour)))
				under, err := lease.Acquire(t.Context(), fmt.Sprint("under", i), client.LockDelay(time.Hour))
				if err != nil {
					t.Fatal(err)
				}
				locks = append(locks, under)
			}
			left := acquire(t, c, "left", client.NoRenew())
			ended := make(chan error, 40)
			for i := range 40 {
				go func() {
					var err error
					if i%2 == 0 {
						_, err = c.Acquire(t.Context(), "a")
					} else {
						_, err = lease.Acquire(t.Context(), "a")
					}
					ended <- err
				}()
			}
			waitForWaiters(t, other, "a", 40)
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			if _, waiters := lockState(t, other, "a"); waiters != 0 {
				t.Errorf("unary %v: %d wait after Close", unary, waiters)
			}
			for range 40 {
				if err := <-ended; !errors.Is(err, client.ErrClosed) {
					t.Errorf("a wait ended with %v", err)
				}
			}
			if _, err := lease.Acquire(t.Context(), "a"); !errors.Is(err, client.ErrClosed) {
				t.Errorf("a wait after Close: %v", err)
			}
			for _, l := range append(locks, left) {
				if l.Context().Err() == nil {
					t.Errorf("%s: its context was not canceled", l.Name())
				}
			}
			for _, l := range locks {
				if first, second := l.Release(t.Context()), l.Release(t.Context()); !errors.Is(first, client.ErrClosed) || second != nil {
					t.Errorf("%s: two releases after Close = %v, %v; want ErrClosed and nil", l.Name(), first, second)
				}
			}
			for _, l := range locks {
				if again, err := other.TryAcquire(t.Context(), l.Name()); err != nil {
					t.Errorf("unary %v: %s after Close: %v", unary, l.Name(), err)
				} else if again.Release(t.Context()) != nil {
					t.Error("not released")
				}
			}
			if tokens, _ := lockState(t, other, "left"); len(tokens) != 1 {
				t.Errorf("a NoRenew lock: held with %v", tokens)
			}
			if err := first.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			waitUntilFree(t, other, "a")
		}
	})
}

// TestCloseWaitsForPendingRelease checks that Close waits for a release or revocation that
// another goroutine has started and no server has accepted yet.
func TestCloseWaitsForPendingRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		other := s.Client(t)
		for _, revokes := range []bool{false, true} {
			asked := make(chan struct{}, 100)
			var accepts atomic.Bool
			c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
				if op.GetRelease() == nil && op.GetRevoke() == nil || accepts.Load() {
					return nil
				}
				asked <- struct{}{}
				return failure(codes.Unavailable, "STOPPING")
			}}).option())
			lease, err := c.Grant(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := lease.Acquire(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
			lock, err := c.Acquire(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			var group sync.WaitGroup
			group.Go(func() {
				if revokes {
					err = lease.Revoke(t.Context())
				} else {
					err = lock.Release(t.Context())
				}
			})
			<-asked
			closed := make(chan struct{})
			group.Go(func() { c.Close(); close(closed) })
			select { // give Close time to return too early; nothing signals that it is waiting
			case <-closed:
				t.Error("Close did not wait")
			case <-time.After(100 * time.Millisecond):
			}
			accepts.Store(true)
			group.Wait()
			if err != nil {
				t.Error(err)
			}
			waitUntilFree(t, other, "a")
			waitUntilFree(t, other, "b")
		}
	})
}

// TestCloseRetriesLostRelease checks that Close retries a release whose message was lost and
// whose context is canceled after Close has sent everything else.
func TestCloseRetriesLostRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		asked := make(chan struct{}, 10)
		ctx, cancel := context.WithCancel(t.Context())
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetRelease() != nil {
				asked <- struct{}{}
				return dropOperation
			}
			if op.GetAbandon() != nil { // sent by Close, for the other lock
				cancel()
			}
			return nil
		}}).option())
		acquire(t, c, "a")
		lock := acquire(t, c, "b")
		released := make(chan error, 1)
		go func() { released <- lock.Release(ctx) }()
		<-asked
		c.Close()
		if err := <-released; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if tokens, _ := lockState(t, s.Client(t), "b"); len(tokens) != 0 {
			t.Errorf("held with %v after Close", tokens)
		}
	})
}

// TestGrantRacesWithClose checks that a grant either reaches its caller and then ends, or is
// released.
func TestGrantRacesWithClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		other := s.Client(t)
		for round := range 10 {
			c, err := newClient([]string{s.Endpoint}, client.WithClock(s.Clock))
			if err != nil {
				t.Fatal(err)
			}
			lease, err := c.Grant(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			var group sync.WaitGroup
			begun := make(chan struct{}, 1000)
			for i := range 16 {
				group.Go(func() {
					for n := 0; ; n++ {
						name := fmt.Sprint(round, "-", i, "-", n)
						var lock *client.Lock
						var err error
						if i%2 == 0 {
							lock, err = lease.TryAcquire(t.Context(), name)
						} else {
							lock, err = c.TryAcquire(t.Context(), name)
						}
						if err != nil {
							if !errors.Is(err, client.ErrClosed) {
								t.Errorf("%v", err)
							}
							return
						}
						select {
						case begun <- struct{}{}:
						default:
						}
						<-lock.Done()
					}
				})
			}
			<-begun
			if err := c.Close(); err != nil {
				t.Fatal(err)
			}
			group.Wait()
			for l, err := range other.List(t.Context(), "") {
				if err != nil {
					t.Fatal(err)
				}
				t.Fatalf("round %d: after Close: %+v", round, l)
			}
		}
	})
}

// TestCloseDoesNotWaitForUnreachedServer checks that unsent requests leave nothing for Close to
// clean up.
func TestCloseDoesNotWaitForUnreachedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, err := memnet.Listen("tcp", "127.0.0.1:0") // never accepts a connection
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		for i := range 4 {
			unary, endpoint := i%2 == 1, "127.0.0.1:1"
			if i > 1 {
				endpoint = silent.Addr().String()
			}
			opts := withUnaryIf(unary, client.WithCallTimeout(50*time.Millisecond))
			c, err := newClient([]string{endpoint}, opts...)
			if err != nil {
				t.Fatal(err)
			}
			for range 10 {
				if _, err := c.TryAcquire(t.Context(), "a"); !errors.Is(err, client.ErrUnavailable) {
					t.Error(err)
				}
			}
			if _, err := c.Grant(t.Context(), time.Hour); !errors.Is(err, client.ErrUnavailable) {
				t.Error(err)
			}
			began := time.Now()
			if err := c.Close(); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > 0 {
				t.Errorf("%s, unary %v: Close spent %v on cleanup, but no request was sent", endpoint, unary, took)
			}
		}
	})
}

// TestCloseOvertakesSetValue checks that the caller gets the same error as if Close had come first.
func TestCloseOvertakesSetValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lock *client.Lock
		c := clienttest.StartInBubble(t).Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetSetMetadata() == nil {
				return nil
			}
			<-lock.Done()
			return failure(codes.FailedPrecondition, "NOT_HELD")
		}}).option())
		lock = acquire(t, c, "a")
		result := make(chan error)
		go func() { result <- lock.SetValue(t.Context(), "v") }()
		synctest.Wait()
		c.Close()
		if err := <-result; !errors.Is(err, client.ErrReleased) {
			t.Errorf("SetValue = %v, want ErrReleased", err)
		}
	})
}
