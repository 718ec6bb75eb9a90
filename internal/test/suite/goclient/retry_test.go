package goclient

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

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
