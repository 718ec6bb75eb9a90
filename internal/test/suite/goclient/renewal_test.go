package goclient

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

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
			if err := other.Admin().ReleaseWithOutcome(t.Context(), l.Name(), l.Token()); err != nil {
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
