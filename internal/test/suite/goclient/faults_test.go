package goclient

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// tap intercepts the operations and responses on a client's streams, and can respond in
// place of the server.
type tap struct {
	// out receives each operation before it is sent. It returns nil to send it, a response
	// to use instead of the server's, or dropOperation.
	out func(op *pb.Operation) *pb.Answer
	// in receives each response, and may delay it.
	in func(a *pb.Answer)
}

// dropOperation is returned by tap.out to drop an operation without a response.
var dropOperation = &pb.Answer{}

func (p *tap) option() client.Option {
	return client.WithDialOptions(grpc.WithChainStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, cc, method, opts...)
			if err != nil || !strings.HasSuffix(method, "/Multiplex") {
				return stream, err
			}
			t := &tapped{ClientStream: stream, tap: p, injected: make(chan *pb.MultiplexResponse, 1000), received: make(chan receivedMessage)}
			go t.receive()
			return t, nil
		}))
}

type tapped struct {
	grpc.ClientStream
	tap      *tap
	injected chan *pb.MultiplexResponse
	received chan receivedMessage
}

type receivedMessage struct {
	msg *pb.MultiplexResponse
	err error
}

func (t *tapped) SendMsg(m any) error {
	msg, ok := m.(*pb.MultiplexRequest)
	if !ok || t.tap.out == nil {
		return t.ClientStream.SendMsg(m)
	}
	pass, made := &pb.MultiplexRequest{}, &pb.MultiplexResponse{}
	for _, op := range msg.GetOperations() {
		switch a := t.tap.out(op); a {
		case nil:
			pass.Operations = append(pass.Operations, op)
		case dropOperation:
		default:
			a = proto.CloneOf(a)
			a.Id = op.GetId()
			made.Answers = append(made.Answers, a)
		}
	}
	if len(made.Answers) > 0 {
		t.injected <- made
	}
	return t.ClientStream.SendMsg(pass)
}

func (t *tapped) receive() {
	for {
		c := receivedMessage{msg: &pb.MultiplexResponse{}}
		c.err = t.ClientStream.RecvMsg(c.msg)
		select {
		case t.received <- c:
		case <-t.Context().Done():
			return
		}
		if c.err != nil {
			return
		}
	}
}

func (t *tapped) RecvMsg(m any) error {
	var msg *pb.MultiplexResponse
	select {
	case msg = <-t.injected:
	case c := <-t.received:
		if c.err != nil {
			return c.err
		}
		msg = c.msg
	case <-t.Context().Done():
		return status.FromContextError(t.Context().Err()).Err()
	}
	for _, a := range msg.GetAnswers() {
		if t.tap.in != nil {
			t.tap.in(a)
		}
	}
	proto.Merge(m.(proto.Message), msg)
	return nil
}

// onCalls intercepts a client's unary calls. call makes the real call.
func onCalls(fn func(ctx context.Context, method string, call func(context.Context) error) error) client.Option {
	return client.WithDialOptions(grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			return fn(ctx, method, func(ctx context.Context) error { return invoke(ctx, method, req, reply, cc, opts...) })
		}))
}

// withUnaryIf returns opts, plus WithUnary if unary is set.
func withUnaryIf(unary bool, opts ...client.Option) []client.Option {
	if unary {
		opts = append(opts, client.WithUnary())
	}
	return opts
}

func failure(code codes.Code, reason string) *pb.Answer {
	return &pb.Answer{Result: &pb.Answer_Failure{Failure: &pb.Failure{Code: int32(code), Reason: reason, Message: reason}}}
}

// lockState returns the tokens of a lock's holders and its number of waiters.
func lockState(t *testing.T, c *client.Client, name string) (tokens []uint64, waiters int) {
	t.Helper()
	info, err := c.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range info.Holders {
		tokens = append(tokens, uint64(h.Token))
	}
	return tokens, info.WaiterCount
}

func waitForWaiters(t *testing.T, c *client.Client, name string, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d requests wait for %q", n, name), func() bool {
		_, waiters := lockState(t, c, name)
		return waiters == n
	})
}

// firstInLine returns the lease of the first waiter for a lock.
func firstInLine(t *testing.T, c *client.Client, name string) uint64 {
	t.Helper()
	info, err := c.Get(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return info.Waiters[0].LeaseID
}

func waitUntilFree(t *testing.T, c *client.Client, name string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%q is free", name), func() bool {
		tokens, waiters := lockState(t, c, name)
		return len(tokens) == 0 && waiters == 0
	})
}

// TestLeaseWithManyLocks checks a lease with more locks than a response can list. Renewals keep
// them all, and the client notices every loss when many are lost together.
func TestLeaseWithManyLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unary := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			opts := withUnaryIf(unary)
			c, ops := s.Client(t, opts...), s.Client(t)
			lease, err := c.Grant(t.Context(), 3*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			locks := make([]*client.Lock, 150)
			for i := range locks {
				if locks[i], err = lease.Acquire(t.Context(), fmt.Sprint("a", i)); err != nil {
					t.Fatal(err)
				}
			}
			s.Advance(7 * time.Second)
			for _, l := range locks {
				if err := l.Err(); err != nil {
					t.Fatalf("unary %v: %s: %v", unary, l.Name(), err)
				}
				if tokens, _ := lockState(t, ops, l.Name()); len(tokens) != 1 || tokens[0] != uint64(l.Token()) {
					t.Fatalf("unary %v: %s: the client has token %d, the server has %v", unary, l.Name(), l.Token(), tokens)
				}
			}
			for _, l := range locks[:120] {
				if err := ops.Admin().ForceRelease(t.Context(), l.Name(), l.Token(), "ops"); err != nil {
					t.Fatal(err)
				}
			}
			s.Advance(2 * time.Second)
			for _, l := range locks[:120] {
				if lost := waitForLoss(t, l); lost.Cause != client.CauseForceReleased {
					t.Fatalf("%+v", lost)
				}
			}
			for _, l := range locks[120:] {
				if err := l.Err(); err != nil {
					t.Fatalf("unary %v: %s: %v", unary, l.Name(), err)
				}
			}
		}
	})
}

// TestSupersededAttemptIsRetried checks that SUPERSEDED does not end the request, and that the
// next attempt's grant is not leaked.
func TestSupersededAttemptIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var attempts []uint32
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if r := op.GetAcquire(); r != nil {
				attempts = append(attempts, r.GetAttempt())
				if len(attempts) == 1 {
					return failure(codes.Aborted, "SUPERSEDED")
				}
			}
			return nil
		}}).option())
		lock := acquire(t, c, "a")
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitUntilFree(t, s.Client(t), "a")
		if len(attempts) != 2 || attempts[0] != 1 || attempts[1] != 2 {
			t.Errorf("attempts %v", attempts)
		}
	})
}

// TestWaitCanceledDuringPartition checks that the server eventually learns of a cancellation,
// however long it was unreachable, so that the lease holds no unwanted lock.
func TestWaitCanceledDuringPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		const callTimeout = 500 * time.Millisecond
		c := s.Client(t, client.WithCallTimeout(callTimeout))
		lease, err := c.Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, holder, "a", client.TTL(time.Hour))
		ctx, cancel := context.WithCancel(t.Context())
		got := make(chan error, 1)
		go func() {
			_, err := lease.Acquire(ctx, "a")
			got <- err
		}()
		waitForWaiters(t, holder, "a", 1)
		s.Cut()
		cancel()
		if err := <-got; !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrNotAcquired) {
			t.Fatal(err)
		}
		time.Sleep(3 * callTimeout)
		s.Restore()
		waitForWaiters(t, holder, "a", 0)
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitUntilFree(t, holder, "a")
		if err := lease.Err(); err != nil {
			t.Error(err)
		}
	})
}

// TestReleaseWithCanceledContext checks that the release is still delivered. The lease stays
// alive, so nothing else would free the lock.
func TestReleaseWithCanceledContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		for _, unary := range []bool{false, true} {
			for _, cut := range []bool{false, true} {
				s := clienttest.StartInBubble(t)
				const callTimeout = 500 * time.Millisecond
				opts := withUnaryIf(unary, client.WithCallTimeout(callTimeout))
				c, other := s.Client(t, opts...), s.Client(t)
				lease, err := c.Grant(t.Context(), time.Hour)
				if err != nil {
					t.Fatal(err)
				}
				under, err := lease.Acquire(t.Context(), "under")
				if err != nil {
					t.Fatal(err)
				}
				own := acquire(t, c, "own", client.TTL(time.Hour))
				id, err := other.Admin().Grant(t.Context(), time.Hour)
				if err != nil {
					t.Fatal(err)
				}
				others := acquire(t, c, "others", client.UnderLeaseID(id))
				if cut {
					s.Cut()
				}
				for _, l := range []*client.Lock{under, own, others} {
					l.Release(ended)
					if !errors.Is(l.Err(), client.ErrReleased) {
						t.Errorf("%s: %v", l.Name(), l.Err())
					}
				}
				if cut {
					time.Sleep(2 * callTimeout) // until the calls have given up
					s.Restore()
				}
				for _, name := range []string{"under", "own", "others"} {
					waitUntilFree(t, other, name)
				}
			}
		}
	})
}

// TestUnderLeaseIDCancelRacesWithGrant checks that a lock granted during a cancellation is
// released, even though the lease stays alive.
func TestUnderLeaseIDCancelRacesWithGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var mu sync.Mutex
		cancels := map[uint64]context.CancelFunc{}
		var next context.CancelFunc
		c := s.Client(t, (&tap{
			out: func(op *pb.Operation) *pb.Answer {
				if op.GetAcquire() != nil {
					mu.Lock()
					cancels[op.GetId()] = next
					mu.Unlock()
				}
				return nil
			},
			in: func(a *pb.Answer) {
				mu.Lock()
				cancel := cancels[a.GetId()]
				mu.Unlock()
				if cancel != nil {
					cancel()
					if a.GetId()%2 == 0 { // otherwise the grant arrives at about the same time
						time.Sleep(time.Millisecond)
					}
				}
			},
		}).option())
		other := s.Client(t)
		id, err := other.Admin().Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		canceled := 0
		for i := range 50 {
			ctx, cancel := context.WithCancel(t.Context())
			mu.Lock()
			next = cancel
			mu.Unlock()
			lock, err := c.Acquire(ctx, fmt.Sprint("a", i), client.UnderLeaseID(id))
			switch {
			case err == nil:
				if err := lock.Release(t.Context()); err != nil {
					t.Error(err)
				}
			case errors.Is(err, context.Canceled):
				canceled++
			default:
				t.Error(err)
			}
		}
		if canceled == 0 {
			t.Fatal("no request was canceled")
		}
		eventually(t, "nothing is held", func() bool {
			info, err := other.Admin().Lease(t.Context(), id)
			return err == nil && len(info.Holds) == 0
		})
	})
}

// TestUnderLeaseIDWithOlderServer checks a server that accepts only sequence numbers as request
// IDs and generates one if it gets none. A wait then ends with its call, and an unwanted grant
// is released by its token.
func TestUnderLeaseIDWithOlderServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var racing atomic.Pointer[context.CancelFunc]
		c := s.Client(t, (&tap{
			out: func(op *pb.Operation) *pb.Answer {
				if op.GetAcquire().GetRequestId() != 0 {
					f := failure(codes.InvalidArgument, "INVALID_ARGUMENT")
					f.GetFailure().Problem = &pb.Problem{Field: "request_id"}
					return f
				}
				return nil
			},
			in: func(a *pb.Answer) {
				if cancel := racing.Load(); cancel != nil && a.GetAcquire() != nil {
					(*cancel)()
					time.Sleep(20 * time.Millisecond)
				}
			},
		}).option())
		other := s.Client(t)
		id, err := other.Admin().Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		acquire(t, other, "a")
		ctx, cancel := context.WithCancel(t.Context())
		got := make(chan error, 1)
		go func() {
			_, err := c.Acquire(ctx, "a", client.UnderLeaseID(id))
			got <- err
		}()
		waitForWaiters(t, other, "a", 1)
		cancel()
		if err := <-got; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		waitForWaiters(t, other, "a", 0)

		ctx, cancel = context.WithCancel(t.Context())
		racing.Store(&cancel)
		if _, err := c.Acquire(ctx, "b", client.UnderLeaseID(id)); !errors.Is(err, context.Canceled) {
			t.Errorf("a grant that raced with the cancellation: %v", err)
		}
		waitUntilFree(t, other, "b")
	})
}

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

// TestUnrenewedLockExpires checks that such a lock and its context end at the deadline.
func TestUnrenewedLockExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		lock := acquire(t, c, "a", client.NoRenew(), client.TTL(2*time.Second))
		id, err := c.Admin().Grant(t.Context(), 2*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		under := acquire(t, c, "b", client.UnderLeaseID(id))
		s.Advance(1600 * time.Millisecond)
		if err := errors.Join(lock.Err(), under.Err()); err != nil {
			t.Fatal(err)
		}
		s.Advance(200 * time.Millisecond)
		for _, l := range []*client.Lock{lock, under} {
			if lost := waitForLoss(t, l); lost.Cause != client.CauseUnreachable {
				t.Errorf("%+v", lost)
			}
		}
	})
}

// TestWaitIsRenewed checks that a waiter keeps its queue position for many TTLs, and that a
// frozen waiter loses it after one TTL even though its connection stays open.
func TestWaitIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unary := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			holder := s.Client(t)
			var frozen atomic.Bool
			var opts []client.Option
			if unary {
				opts = append(opts, client.WithUnary(), onCalls(func(ctx context.Context, method string, call func(context.Context) error) error {
					if frozen.Load() && strings.HasSuffix(method, "/KeepAlive") {
						<-ctx.Done()
						return ctx.Err()
					}
					return call(ctx)
				}))
			} else {
				opts = append(opts, (&tap{out: func(*pb.Operation) *pb.Answer {
					if frozen.Load() {
						return dropOperation
					}
					return nil
				}}).option())
			}
			c := s.Client(t, opts...)
			lock := acquire(t, holder, "a", client.TTL(time.Hour))
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() {
				_, err := c.Acquire(ctx, "a", client.TTL(2*time.Second))
				ended <- err
			}()
			waitForWaiters(t, holder, "a", 1)
			waiterLease := firstInLine(t, holder, "a")
			s.Advance(10 * time.Second)
			if info, err := holder.Get(t.Context(), "a"); err != nil || info.WaiterCount != 1 || info.Waiters[0].LeaseID != waiterLease {
				t.Fatalf("unary %v: after five TTLs: %+v %v", unary, info.Waiters, err)
			}
			frozen.Store(true)
			s.Advance(3 * time.Second)
			eventually(t, "the queue position is lost", func() bool {
				info, err := holder.Get(t.Context(), "a")
				return err == nil && (info.WaiterCount == 0 || info.Waiters[0].LeaseID != waiterLease) // it may queue again
			})
			cancel()
			frozen.Store(false)
			<-ended
			if err := lock.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestDeadWaitersAreNotServed checks that a waiter behind several dead ones waits for one TTL
// in total, rather than one for each.
func TestDeadWaitersAreNotServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		lock := acquire(t, holder, "a", client.TTL(time.Hour))
		var frozen atomic.Bool
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		defer func() {
			frozen.Store(false)
			cancel()
			group.Wait()
		}()
		for i := range 10 {
			c := s.Client(t, (&tap{out: func(*pb.Operation) *pb.Answer {
				if frozen.Load() {
					return dropOperation
				}
				return nil
			}}).option())
			group.Go(func() { c.Acquire(ctx, "a", client.TTL(2*time.Second)) })
			waitForWaiters(t, holder, "a", i+1)
		}
		c, got := s.Client(t), make(chan time.Time, 1)
		group.Go(func() {
			if _, err := c.Acquire(t.Context(), "a", client.TTL(2*time.Second)); err != nil {
				t.Error(err)
			}
			got <- s.Clock.Now()
		})
		waitForWaiters(t, holder, "a", 11)
		frozen.Store(true)
		from := s.Clock.Now()
		s.Advance(2500 * time.Millisecond)
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		select {
		case at := <-got:
			t.Logf("served %v after the others died", at.Sub(from))
		case <-time.After(waitTimeout):
			t.Fatal("the live waiter was not served after the dead waiters expired")
		}
	})
}

// TestProxyThatResetsCalls checks that waiters keep their queue positions and watches continue.
func TestProxyThatResetsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		begun, err := holder.Admin().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, holder, "a", client.TTL(time.Hour))
		var cuts atomic.Int64
		reset := status.Error(codes.Internal, "stream terminated by RST_STREAM with error code: INTERNAL_ERROR")
		calls := onCalls(func(ctx context.Context, method string, call func(context.Context) error) error {
			if !strings.HasSuffix(method, "/Acquire") || cuts.Load() >= 5 {
				return call(ctx)
			}
			ctx, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
			defer cancel()
			err := call(ctx)
			if ctx.Err() != nil {
				cuts.Add(1)
				return reset
			}
			return err
		})
		watches := client.WithDialOptions(grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
				stream, err := open(ctx, desc, cc, method, o...)
				if err == nil && strings.HasSuffix(method, "/Watch") && cuts.Add(1)%2 == 1 {
					return resetStream{stream, reset}, nil
				}
				return stream, err
			}))
		c := s.Client(t, client.WithUnary(), calls, watches)
		got := make(chan *client.Lock, 1)
		go func() {
			l, err := c.Acquire(t.Context(), "a", client.TTL(time.Minute))
			if err != nil {
				t.Error(err)
			}
			got <- l
		}()
		waitForWaiters(t, holder, "a", 1)
		waiterLease := firstInLine(t, holder, "a")
		eventually(t, "five cuts", func() bool { return cuts.Load() >= 5 })
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if l := <-got; l.LeaseID() != waiterLease {
			t.Errorf("granted under lease %d, it waited under %d", l.LeaseID(), waiterLease)
		}

		from := begun.Revision + 1
		n := 0
		for e, err := range c.Watch(t.Context(), "a", from) {
			if err != nil {
				t.Fatal(err)
			}
			if n++; e.Revision < from {
				t.Errorf("revision %d after %d", e.Revision, from)
			}
			if from = e.Revision; n == 4 { // granted, queued, ended, granted
				break
			}
		}
	})
}

// resetStream is a stream on which every receive fails with err.
type resetStream struct {
	grpc.ClientStream
	err error
}

func (r resetStream) RecvMsg(any) error { return r.err }

// TestReleaseByAnotherClientIsReported checks that the holder is notified immediately, with
// CauseReleased.
func TestReleaseByAnotherClientIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, other := s.Client(t), s.Client(t)
		lease, err := c.Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		under, err := lease.Acquire(t.Context(), "under")
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range []*client.Lock{under, acquire(t, c, "own", client.TTL(time.Hour))} {
			if err := other.Admin().Release(t.Context(), l.Name(), l.Token()); err != nil {
				t.Fatal(err)
			}
			elapsed.AtMost(t, 0, "reporting the release", func() {
				if lost := waitForLoss(t, l); lost.Cause != client.CauseReleased {
					t.Errorf("%s: %+v", l.Name(), lost)
				}
			})
		}
		if err := lease.Err(); err != nil {
			t.Error(err)
		}
	})
}

// TestTimedWaitWithoutServer checks that the call ends after its wait plus the call timeout,
// and that the error names each endpoint.
func TestTimedWaitWithoutServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, unary := range []bool{false, true} {
			opts := withUnaryIf(unary, client.WithCallTimeout(500*time.Millisecond))
			endpoints := []string{"127.0.0.1:1", "127.0.0.1:2"}
			c, err := newClient(endpoints, opts...)
			if err != nil {
				t.Fatal(err)
			}
			elapsed.AtMost(t, 550*time.Millisecond, "Acquire", func() {
				_, err = c.Acquire(t.Context(), "a", client.Wait(50*time.Millisecond))
			})
			if !errors.Is(err, client.ErrUnavailable) {
				t.Errorf("%v", err)
			}
			for _, endpoint := range endpoints {
				if !strings.Contains(fmt.Sprint(err), endpoint) {
					t.Errorf("%s is not named by %v", endpoint, err)
				}
			}
			c.Close()
		}
	})
}

// TestWaitUntilContextDeadline checks that the error matches ErrNotAcquired and reports what
// blocked the request.
func TestWaitUntilContextDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		acquire(t, s.Client(t, client.WithOwner("ann")), "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		var ticking sync.WaitGroup
		defer ticking.Wait()
		defer cancel()
		ticking.Go(func() { // the server's clock must reach the end of the wait
			for ctx.Err() == nil {
				s.Clock.Advance(10 * time.Millisecond)
				time.Sleep(5 * time.Millisecond)
			}
		})
		_, err := c.Acquire(ctx, "a")
		var e *client.Error
		if !errors.Is(err, client.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		if !errors.As(err, &e) || len(e.Obstacles) != 1 || e.Obstacles[0].Holders[0].Owner != "ann" {
			t.Errorf("%v does not name the holder: %+v", err, e)
		}
	})
}

// TestRenewalSpansSeveralMessages checks that all leases are renewed when there are more than
// one message can hold.
func TestRenewalSpansSeveralMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		const n = 10_100
		locks := make([]*client.Lock, n)
		var group sync.WaitGroup
		var next atomic.Int64
		for range 256 {
			group.Go(func() {
				for i := next.Add(1) - 1; i < n; i = next.Add(1) - 1 {
					lock, err := c.TryAcquire(t.Context(), fmt.Sprint(i), client.TTL(time.Minute))
					if err != nil {
						t.Error(err)
					}
					locks[i] = lock
				}
			})
		}
		group.Wait()
		for range 6 { // two TTLs, in steps that leave time to renew all leases
			s.Clock.Advance(20 * time.Second)
			eventually(t, "all are renewed", func() bool {
				for _, l := range locks {
					if l.Remaining() < 41*time.Second || l.Err() != nil {
						return l.Err() != nil
					}
				}
				return true
			})
		}
		for _, l := range locks {
			if err := l.Err(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestTTLCountsFromFirstSend checks that a TTL counts from when the request was first sent,
// regardless of slow responses and retries.
func TestTTLCountsFromFirstSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		first := true
		c := s.Client(t, (&tap{in: func(a *pb.Answer) {
			if a.GetAcquire() != nil {
				s.Clock.Advance(2 * time.Second)
			}
		}}).option())
		unary := s.Client(t, client.WithUnary(), onCalls(func(ctx context.Context, method string, call func(context.Context) error) error {
			err := call(ctx)
			if strings.HasSuffix(method, "/Grant") && first {
				first = false
				s.Clock.Advance(2 * time.Second)
				return status.Error(codes.Unavailable, "the response was lost")
			}
			return err
		}))
		lock, err := c.TryAcquire(t.Context(), "a", client.TTL(12*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		if left := lock.Remaining(); left > 10*time.Second {
			t.Errorf("a try answered after 2s: %v left of 12s", left)
		}
		lease, err := unary.Grant(t.Context(), 12*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if left := lease.Remaining(); left > 10*time.Second {
			t.Errorf("a lease granted by the second attempt: %v left of 12s", left)
		}
	})
}

// TestRenewalCountsFromSend checks that a renewed TTL counts from when the renewal was sent,
// because the server may have started counting then.
func TestRenewalCountsFromSend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		const ttl, late = 12 * time.Second, 3 * time.Second
		var first sync.Once
		c := s.Client(t, client.WithClock(clockwork.NewRealClock()), (&tap{in: func(a *pb.Answer) {
			if a.GetKeepAlive() != nil {
				first.Do(func() { time.Sleep(late) })
			}
		}}).option())
		left := make(chan time.Duration, 1)
		acquire(t, c, "a", client.TTL(ttl), client.OnRenew(func(deadline time.Time) {
			select {
			case left <- time.Until(deadline):
			default:
			}
		}))
		if left := <-left; left > ttl-late {
			t.Errorf("a renewal answered after %v: %v left of %v", late, left, ttl)
		}
	})
}

// TestRetryWaitsOnlyForRemainingTime checks that a retry waits only for the rest of the wait,
// and that the client never reports an open request to the server as finished.
func TestRetryWaitsOnlyForRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		acquire(t, holder, "a", client.TTL(time.Hour))
		var mu sync.Mutex
		var sent []*pb.AcquireRequest
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if r := op.GetAcquire(); r != nil {
				mu.Lock()
				sent = append(sent, proto.CloneOf(r))
				mu.Unlock()
			}
			return nil
		}}).option())
		lease, err := c.Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			_, err := lease.Acquire(ctx, "a", client.Wait(30*time.Second))
			ended <- err
		}()
		waitForWaiters(t, holder, "a", 1)
		if _, err := lease.TryAcquire(t.Context(), "b"); err != nil {
			t.Fatal(err)
		}
		s.Clock.Advance(10 * time.Second)
		s.Cut()
		s.Restore()
		last := func() *pb.AcquireRequest {
			mu.Lock()
			defer mu.Unlock()
			return sent[len(sent)-1]
		}
		eventually(t, "the wait is repeated", func() bool { return last().GetAttempt() == 2 })
		if left := last().GetWait().AsDuration(); left > 20*time.Second {
			t.Errorf("10s into a wait of 30s its repeat waits for %v", left)
		}
		mu.Lock()
		if beside := sent[1]; beside.GetLowestOpenRequestId() != sent[0].GetRequestId() {
			t.Errorf("request %d says that %d is the lowest open one, while %d waits", beside.GetRequestId(), beside.GetLowestOpenRequestId(), sent[0].GetRequestId())
		}
		mu.Unlock()
		waitForWaiters(t, holder, "a", 1)
		cancel()
		<-ended
		waitForWaiters(t, holder, "a", 0)
	})
}

// TestWaitTimeoutReportsFullWait checks that the error reports the wait that the caller
// requested, even though the last attempt waited for less.
func TestWaitTimeoutReportsFullWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		var attempts atomic.Uint32
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			attempts.Store(max(attempts.Load(), op.GetAcquire().GetAttempt()))
			return nil
		}}).option())
		acquire(t, holder, "a", client.TTL(time.Hour))
		ended := make(chan error, 1)
		go func() {
			_, err := c.Acquire(t.Context(), "a", client.Wait(30*time.Second), client.TTL(time.Hour))
			ended <- err
		}()
		waitForWaiters(t, holder, "a", 1)
		for i := range uint32(2) {
			s.Clock.Advance(10 * time.Second)
			s.Cut()
			s.Restore()
			eventually(t, "the wait is repeated", func() bool { return attempts.Load() == 2+i })
			waitForWaiters(t, holder, "a", 1)
		}
		s.Clock.Advance(10 * time.Second)
		if err := <-ended; !errors.Is(err, client.ErrNotAcquired) || err.Error() != "not acquired within 30s" {
			t.Errorf("after 30s, of which the last attempt waited for 10: %v", err)
		}
	})
}

// TestWarningOmitsReleasedLock checks that a lease's warning does not list its released locks.
func TestWarningOmitsReleasedLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		warned := make(chan client.Warning, 10)
		c := s.Client(t, client.WithOnWarning(func(w client.Warning) { warned <- w }))
		lease, err := c.Grant(t.Context(), 10*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"kept", "released"} {
			lock, err := lease.Acquire(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			if name == "released" {
				lock.Release(t.Context())
			}
		}
		s.PauseRenewals()
		s.Advance(6 * time.Second)
		select {
		case w := <-warned:
			if len(w.Names) != 1 || w.Names[0] != "kept" {
				t.Errorf("warned of %v", w.Names)
			}
		case <-time.After(waitTimeout):
			t.Fatal("not warned")
		}
	})
}

// TestRevokeCancelsContextsFirst checks that a lease is not revoked on the server while a caller
// still considers its locks held.
func TestRevokeCancelsContextsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var lease *client.Lease
		c := s.Client(t, onCalls(func(ctx context.Context, method string, call func(context.Context) error) error {
			if strings.HasSuffix(method, "/Revoke") && lease.Context().Err() == nil {
				t.Error("the lease was revoked before its context was canceled")
			}
			return call(ctx)
		}))
		lease, err := c.Grant(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		if err := lease.Revoke(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// leases returns the number of leases on the server.
func leases(t *testing.T, c *client.Client) (n int) {
	t.Helper()
	for _, err := range c.Admin().Leases(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
	return n
}

// TestUnansweredRevokeIsRetried checks that the client retries a revocation in the background
// and in Close.
func TestUnansweredRevokeIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, closes := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			ctx, cancel := context.WithCancel(t.Context())
			asked := make(chan struct{}, 10)
			var held *client.Lock
			lost := 1
			if closes {
				lost = 2 // also drop the background attempt
			}
			c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
				if op.GetRevoke() == nil {
					return nil
				}
				if held.Err() == nil {
					t.Error("the lock is still considered held while its lease is being revoked")
				}
				cancel()
				asked <- struct{}{}
				if lost--; lost >= 0 {
					return dropOperation
				}
				return nil
			}}).option())
			lease, err := c.Grant(t.Context(), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			if held, err = lease.Acquire(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
			if err := lease.Revoke(ctx); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			if closes {
				<-asked
				<-asked
				c.Close()
			}
			waitUntilFree(t, s.Client(t), "a")
		}
	})
}

// TestUnansweredGrantLeavesNoLease checks that the client ends the lease in the background or
// in Close.
func TestUnansweredGrantLeavesNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, closes := range []bool{false, true} {
			s := clienttest.StartInBubble(t)
			ctx, cancel := context.WithCancel(t.Context())
			asked := make(chan struct{}, 10)
			lost := 1
			if closes {
				lost = 2
			}
			c := s.Client(t, (&tap{in: func(a *pb.Answer) {
				if a.GetGrant() == nil {
					return
				}
				cancel()
				if lost--; lost >= 0 {
					a.Id = 1 << 60 // no caller waits for this ID
				}
				asked <- struct{}{}
			}}).option())
			if _, err := c.Grant(ctx, time.Hour); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			if closes {
				<-asked
				<-asked
				c.Close()
			}
			other := s.Client(t)
			eventually(t, "no lease is left", func() bool { return leases(t, other) == 0 })
		}
	})
}

// TestRejectedGrantRetryLeavesNoLease checks the case where the first attempt creates the lease
// and a busy server rejects the retry.
func TestRejectedGrantRetryLeavesNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var asked atomic.Int32
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetGrant() != nil && asked.Add(1) == 2 {
				return failure(codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
			}
			return nil
		}, in: func(a *pb.Answer) {
			if a.GetGrant() != nil && asked.Load() == 1 {
				a.Result = failure(codes.Unavailable, "OUTCOME_UNKNOWN").Result
			}
		}}).option())
		if _, err := c.Grant(t.Context(), time.Hour); !errors.Is(err, client.ErrExhausted) {
			t.Error(err)
		}
		other := s.Client(t)
		eventually(t, "no lease is left", func() bool { return leases(t, other) == 0 })
	})
}

// TestRejectedGrantNeedsNoCleanup checks that a grant that no server executed leaves no cleanup
// task.
func TestRejectedGrantNeedsNoCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusals := []*pb.Answer{
			failure(codes.Unavailable, "NOT_LEADER"), failure(codes.Unavailable, "STOPPING"), failure(codes.Unavailable, "LOG_FAILED"),
			failure(codes.ResourceExhausted, "RESOURCE_EXHAUSTED"), // ends the call
		}
		var asked atomic.Int64
		c := clienttest.StartInBubble(t).Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetGrant() == nil {
				return nil
			}
			return refusals[min(int(asked.Add(1)), len(refusals))-1]
		}}).option())
		if _, err := c.Grant(t.Context(), time.Hour); !errors.Is(err, client.ErrExhausted) {
			t.Error(err)
		}
		time.Sleep(time.Minute)
		if n := asked.Load(); n != int64(len(refusals)) {
			t.Errorf("the client sent Grant %d times, want %d", n, len(refusals))
		}
	})
}

// TestUnansweredReleaseLetsLeaseExpire checks that the client stops renewing, without revoking,
// when a release gets no response for a whole TTL of acknowledged renewals. The lease's locks
// end at the client's deadline, before the server's.
func TestUnansweredReleaseLetsLeaseExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		var mu sync.Mutex
		renewals := 0
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetRelease() != nil {
				return failure(codes.Unavailable, "STOPPING")
			}
			if op.GetKeepAlive() != nil {
				mu.Lock()
				renewals++
				mu.Unlock()
			}
			return nil
		}}).option(), client.WithCallTimeout(time.Second))
		other := s.Client(t)
		lease, err := c.Grant(t.Context(), 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		kept, err := lease.Acquire(t.Context(), "kept")
		if err != nil {
			t.Fatal(err)
		}
		stuck, err := lease.Acquire(t.Context(), "stuck")
		if err != nil {
			t.Fatal(err)
		}
		if err := stuck.Release(t.Context()); !errors.Is(err, client.ErrUnavailable) {
			t.Fatal(err)
		}
		for range 400 { // 20s
			s.Advance(50 * time.Millisecond)
			if tokens, _ := lockState(t, other, "kept"); len(tokens) == 0 && kept.Err() == nil {
				t.Fatal("the client considers the lock held, but it is free on the server")
			}
		}
		if lost := waitForLoss(t, kept); lost.Cause != client.CauseUnreachable {
			t.Errorf("%+v", lost)
		}
		waitUntilFree(t, other, "stuck")
		mu.Lock()
		defer mu.Unlock()
		if renewals < 3 {
			t.Errorf("%d renewals before the client stopped renewing", renewals)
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

// TestUnderLeaseIDFollowsLease checks that the lock is considered held only for as long as the
// server reports that the lease will live. An acquisition does not renew the lease.
func TestUnderLeaseIDFollowsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, keeper := s.Client(t), s.Client(t)
		id, err := keeper.Admin().Grant(t.Context(), 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		s.Advance(2 * time.Second)
		lock := acquire(t, c, "a", client.UnderLeaseID(id))
		if left := lock.Remaining(); left > time.Second {
			t.Fatalf("%v left of a lease that lives for one second more", left)
		}
		for range 10 {
			if _, err := keeper.Admin().KeepAlive(t.Context(), id); err != nil {
				t.Fatal(err)
			}
			s.Advance(time.Second)
			if err := lock.Err(); err != nil {
				t.Fatalf("its lease is renewed: %v", err)
			}
		}
		if err := keeper.Admin().ForceRelease(t.Context(), "a", 0, "ops"); err != nil {
			t.Fatal(err)
		}
		s.Advance(1500 * time.Millisecond)
		if lost := waitForLoss(t, lock); lost.Cause != client.CauseForceReleased {
			t.Errorf("%+v", lost)
		}

		other := acquire(t, c, "b", client.UnderLeaseID(id))
		for range 100 { // no client renews the lease from here on
			s.Advance(50 * time.Millisecond)
			if tokens, _ := lockState(t, keeper, "b"); len(tokens) == 0 && other.Err() == nil {
				t.Fatal("the client considers the lock held, but it is free on the server")
			}
		}
		waitForLoss(t, other)
	})
}

// TestRejectedRetryAbandonsRequest checks that the request that the first attempt queued leaves
// the queue.
func TestRejectedRetryAbandonsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, refusal := range []*pb.Answer{
			failure(codes.PermissionDenied, "PERMISSION_DENIED"),
			failure(codes.InvalidArgument, "INVALID_ARGUMENT"), // the TTL exceeds a limit that has since been lowered
			failure(codes.Unauthenticated, "TOKEN_UNKNOWN"),
		} {
			s := clienttest.StartInBubble(t)
			other := s.Client(t)
			acquire(t, other, "a", client.TTL(time.Hour))
			c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
				if op.GetAcquire().GetAttempt() > 1 {
					return refusal
				}
				return nil
			}}).option())
			ended := make(chan error, 1)
			go func() {
				_, err := c.Acquire(t.Context(), "a", client.TTL(time.Hour))
				ended <- err
			}()
			waitForWaiters(t, other, "a", 1)
			s.Cut()
			s.Restore()
			var e *client.Error
			if err := <-ended; !errors.As(err, &e) || e.Reason != refusal.GetFailure().GetReason() {
				t.Error(err)
			}
			waitForWaiters(t, other, "a", 0)
		}
	})
}

// TestBusyServerRejectsRetry checks that the client keeps retrying until the server finds the
// queued request. A request that no server has seen, or that exceeds a quota, fails immediately.
func TestBusyServerRejectsRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		other := s.Client(t)
		lock := acquire(t, other, "a", client.TTL(time.Hour))
		var refused atomic.Int64
		c := s.Client(t, (&tap{out: func(op *pb.Operation) *pb.Answer {
			r := op.GetAcquire()
			if r == nil {
				return nil
			}
			busy := failure(codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
			switch name, repeat := r.GetNames()[0], r.GetAttempt() > 1; {
			case name == "a" && (!repeat || refused.Add(1) > 3):
				return nil
			case (name == "c" || name == "d") && !repeat:
				return failure(codes.Unavailable, "NOT_LEADER")
			case name == "d":
				busy.GetFailure().Problem = &pb.Problem{Field: "leases"}
			}
			return busy
		}}).option())
		elapsed.AtMost(t, time.Second, "rejecting three requests", func() {
			if _, err := c.Acquire(t.Context(), "b"); !errors.Is(err, client.ErrExhausted) {
				t.Error(err)
			}
			if _, err := c.TryAcquire(t.Context(), "c"); !errors.Is(err, client.ErrExhausted) {
				t.Error(err)
			}
			if _, err := c.Acquire(t.Context(), "d"); !errors.Is(err, client.ErrExhausted) {
				t.Error(err)
			}
		})
		ended := make(chan *client.Lock, 1)
		go func() {
			l, err := c.Acquire(t.Context(), "a", client.TTL(time.Hour))
			if err != nil {
				t.Error(err)
			}
			ended <- l
		}()
		waitForWaiters(t, other, "a", 1)
		waiterLease := firstInLine(t, other, "a")
		s.Cut()
		s.Restore()
		eventually(t, "a retry is accepted", func() bool { return refused.Load() > 3 || len(ended) > 0 })
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if l := <-ended; l != nil && l.LeaseID() != waiterLease {
			t.Errorf("granted under lease %d, it waited under %d", l.LeaseID(), waiterLease)
		}
	})
}

// TestLeaseEndFailsItsWaits checks that the waits fail with ErrLeaseGone rather than as if the
// caller had canceled them.
func TestLeaseEndFailsItsWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, other := s.Client(t), s.Client(t)
		acquire(t, other, "a")
		lease, err := c.Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			_, err := lease.Acquire(t.Context(), "a")
			ended <- err
		}()
		waitForWaiters(t, other, "a", 1)
		if err := lease.Revoke(t.Context()); err != nil {
			t.Fatal(err)
		}
		_, later := lease.Acquire(t.Context(), "a")
		for _, err := range []error{<-ended, later} {
			if !errors.Is(err, client.ErrLeaseGone) || !errors.Is(err, client.ErrReleased) || errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		}
	})
}

// TestReconnectAfterLongWaitDoesNotWarn checks that a brief disconnect after a long wait causes
// no warning.
func TestReconnectAfterLongWaitDoesNotWarn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		other := s.Client(t)
		lock := acquire(t, other, "a")
		c := s.Client(t, client.WithOnWarning(func(w client.Warning) { t.Errorf("warned: %v", w.Err) }))
		ended := make(chan error, 1)
		go func() {
			_, err := c.Acquire(t.Context(), "a")
			ended <- err
		}()
		waitForWaiters(t, other, "a", 1)
		time.Sleep(1100 * time.Millisecond) // longer than warnAfter
		s.Cut()
		s.Restore()
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// TestCancelAfterRestartReturnsContextError checks that a canceled wait does not return
// ErrUnavailable once the server is back and the request is queued again.
func TestCancelAfterRestartReturnsContextError(t *testing.T) {
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := clienttest.StartInBubble(t)
			other, c := s.Client(t), s.Client(t, withUnaryIf(unary)...)
			acquire(t, other, "a")
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() {
				_, err := c.Acquire(ctx, "a")
				ended <- err
			}()
			waitForWaiters(t, other, "a", 1)
			s.Cut()
			time.Sleep(3 * time.Second)
			s.Restore()
			time.Sleep(3 * time.Second)
			waitForWaiters(t, other, "a", 1)
			cancel()
			if err := <-ended; !errors.Is(err, context.Canceled) || errors.Is(err, client.ErrUnavailable) || !errors.Is(err, client.ErrNotAcquired) {
				t.Errorf("unary %v: %v", unary, err)
			}
		})
	}
}

// TestCallsWithDoneContext checks that calls return the context's error, not ErrUnavailable.
func TestCallsWithDoneContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		late, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		time.Sleep(2 * time.Second)
		failed := 0
		for _, ctx := range []context.Context{canceled, late} {
			lock := acquire(t, c, "held")
			for name, call := range map[string]func() error{
				"acquire": func() error { _, err := c.Acquire(ctx, "a/"+ctx.Err().Error()); return err },
				"try":     func() error { _, err := c.TryAcquire(ctx, "b/"+ctx.Err().Error()); return err },
				"get":     func() error { _, err := c.Get(ctx, "a"); return err },
				"check":   func() error { _, err := c.CheckToken(ctx, "a", 1); return err },
				"grant":   func() error { _, err := c.Grant(ctx, time.Minute); return err },
				"status":  func() error { _, err := c.Admin().Status(ctx); return err },
				"value":   func() error { return lock.SetValue(ctx, "b") },
				"watch": func() error {
					for _, err := range c.Watch(ctx, "", 0) {
						return err
					}
					return nil
				},
			} {
				// A call on the stream is still sent, and succeeds if its answer arrives first.
				if err := call(); err != nil && !errors.Is(err, ctx.Err()) || errors.Is(err, client.ErrUnavailable) {
					t.Errorf("%s, %v: %v", name, ctx.Err(), err)
				} else if err != nil {
					failed++
				}
			}
			if err := lock.Release(ctx); err != nil && !errors.Is(err, ctx.Err()) { // the release is sent anyway
				t.Errorf("release, %v: %v", ctx.Err(), err)
			}
		}
		if failed < 6 { // get, status and watch do not use the stream
			t.Errorf("only %d calls failed", failed)
		}
	})
}
