package goclient

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// leases returns the number of leases on the server.
func leases(t *testing.T, c *client.Client) (n int) {
	t.Helper()
	for _, err := range c.Admin().LeasesOf(t.Context(), "", "") {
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
