package goclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// limitTTL is the TTL in the tests of maximum hold times.
const limitTTL = 6 * time.Second

var limits = []time.Duration{limitTTL / 6, limitTTL, 5 * limitTTL}

// serveAt runs a server on the bubble's clock until stop is called or the test ends. It is an
// in-memory server if dir is "".
func serveAt(t *testing.T, address, dir string) (stop func()) {
	t.Helper()
	l, err := memnet.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Listener: l, InMemory: dir == "", DataDir: dir, SegmentBytes: 1 << 20, DrainTimeout: 10 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// limitScene has a server, a holder whose network the test controls, and a rival.
type limitScene struct {
	*testing.T
	holder, rival *client.Client
	lease         *client.Lease // the holder's explicit lease, once it has one

	renewals   atomic.Int64
	noRenewals atomic.Bool  // drops the holder's renewals
	lostGrants atomic.Int64 // how many grant responses to replace with an error
	warnings   chan time.Time
}

// newLimitScene returns a scene whose holder's clock runs at the given rate.
func newLimitScene(t *testing.T, address string, rate float64) *limitScene {
	s := &limitScene{T: t, rival: clientOf(t, address), warnings: make(chan time.Time, 10)}
	start := time.Now()
	network := &tap{
		out: func(op *pb.Operation) *pb.Answer {
			if len(op.GetKeepAlive().GetLeaseIds()) > 0 {
				if s.renewals.Add(1); s.noRenewals.Load() {
					return dropOperation
				}
			}
			return nil
		},
		in: func(a *pb.Answer) {
			time.Sleep(time.Millisecond)
			if a.GetAcquire() != nil && s.lostGrants.Add(-1) >= 0 {
				time.Sleep(limitTTL / 12)
				a.Result = failure(codes.Unavailable, "OUTCOME_UNKNOWN").Result
			}
		},
	}
	s.holder = clientOf(t, address, network.option(),
		withTimeline(func() time.Duration { return time.Duration(float64(time.Since(start)) * rate) }),
		client.WithOnWarning(func(w client.Warning) {
			if errors.Is(w.Err, client.ErrNearlyOverdue) && w.Token != 0 && slices.Equal(w.Names, []string{"a"}) {
				s.warnings <- time.Now()
			}
		}))
	return s
}

// acquire acquires the lock "a" under an implicit, explicit or followed lease.
func (s *limitScene) acquire(kind string, atMost, lockDelay time.Duration) *client.Lock {
	s.Helper()
	limit, delay := client.AtMost(atMost), client.LockDelay(lockDelay)
	if kind == "implicit" {
		return acquire(s.T, s.holder, "a", client.TTL(limitTTL), limit, delay)
	}
	var err error
	if s.lease, err = s.holder.Grant(s.Context(), limitTTL); err != nil {
		s.Fatal(err)
	}
	if kind == "followed" {
		return acquire(s.T, s.holder, "a", client.UnderLeaseID(s.lease.ID()), limit, delay)
	}
	l, err := s.lease.Acquire(s.Context(), "a", limit, delay)
	if err != nil {
		s.Fatal(err)
	}
	return l
}

// expectLoss checks that l is lost with the given cause ("" for any) before the rival gets the
// lock. It returns when each happened.
func (s *limitScene) expectLoss(l *client.Lock, cause client.Cause) (lostAt, grantedAt time.Time) {
	s.Helper()
	var rival sync.WaitGroup
	rival.Go(func() {
		if _, err := s.rival.Acquire(s.Context(), "a"); err != nil || l.Context().Err() == nil {
			s.Errorf("the rival: %v; the holder: %v", err, l.Err())
		}
		grantedAt = time.Now()
	})
	defer rival.Wait()
	if lost := waitForLoss(s.T, l); cause != "" && lost.Cause != cause {
		s.Errorf("%v, want the cause %s", lost, cause)
	}
	lostAt = time.Now()
	rival.Wait()
	if !lostAt.Before(grantedAt) {
		s.Error("the holder did not stop first")
	}
	return lostAt, grantedAt
}

// eachLimit runs fn for each kind of lease and each of limits.
func eachLimit(t *testing.T, rate float64, fn func(s *limitScene, kind string, limit time.Duration)) {
	for _, kind := range []string{"implicit", "explicit", "followed"} {
		for _, limit := range limits {
			t.Run(fmt.Sprint(kind, "/", limit), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					address := memnet.Address()
					serveAt(t, address, "")
					fn(newLimitScene(t, address, rate), kind, limit)
				})
			})
		}
	}
}

// TestOverdueLockEndsFirst checks that a holder gets nearly all of its time, with or without a
// long wait, and is warned once. The limit is not a recall, and causes no extra renewals.
func TestOverdueLockEndsFirst(t *testing.T) {
	for _, wait := range []time.Duration{0, 7 * limitTTL} {
		eachLimit(t, 1, func(s *limitScene, kind string, limit time.Duration) {
			if wait > 0 {
				first := acquire(s.T, s.rival, "a")
				time.AfterFunc(wait, func() { first.Release(s.Context()) })
			}
			l := s.acquire(kind, limit, 0)
			began, renewals, span := time.Now(), s.renewals.Load(), min(limit, limitTTL)
			if l.AtMost() != limit || l.TTL() != limitTTL || limit != limitTTL && l.Ending() != (limit < limitTTL) {
				s.Errorf("at most %v, TTL %v, ending %t", l.AtMost(), l.TTL(), l.Ending())
			}
			handle := l.Share()
			lostAt, grantedAt := s.expectLoss(l, client.CauseOverdue)
			if held := lostAt.Sub(began); held < limit-span/5 || grantedAt.Sub(began) > limit+span/50 {
				s.Errorf("held for %v, granted again after %v", held, grantedAt.Sub(began))
			}
			if len(s.warnings) != 1 {
				s.Fatalf("%d warnings", len(s.warnings))
			}
			if lead := lostAt.Sub(<-s.warnings); lead < span*3/10 || lead > span/2 {
				s.Errorf("warned %v before the loss", lead)
			}
			if err := handle.Err(); err != l.Err() || !strings.Contains(err.Error(), "maximum hold time of "+limit.String()) {
				s.Errorf("another handle: %v", err)
			}
			if _, recalled := l.Recall(); recalled {
				s.Error("the limit counts as a recall")
			}
			if n := s.renewals.Load() - renewals; n > int64(limit/(limitTTL/3))+2 {
				s.Errorf("%d renewals", n)
			}
			if time.Sleep(2 * limitTTL); s.lease != nil && s.lease.Err() != nil {
				s.Errorf("the lease: %v", s.lease.Err())
			}
		})
	}
}

// TestOverdueWithSlowClock checks a client clock that is 8.3% slow against a server clock that is
// 8.3% fast.
func TestOverdueWithSlowClock(t *testing.T) {
	eachLimit(t, 0.917/1.083, func(s *limitScene, kind string, limit time.Duration) {
		l := s.acquire(kind, limit, 0)
		rival := make(chan error)
		go func() {
			_, err := s.rival.Acquire(s.Context(), "a")
			rival <- err
		}()
		// Err reads the slow clock, whereas the client's timers run at the true rate.
		for time.Sleep(limit - limitTTL/6); l.Err() == nil; {
			time.Sleep(time.Millisecond)
		}
		if check, err := s.rival.CheckToken(s.Context(), "a", l.Token()); err != nil || !check.Live {
			s.Errorf("the server ended the hold first: %+v, %v", check, err)
		}
		if err := <-rival; err != nil {
			s.Error(err)
		}
	})
}

// TestOverdueAfterLostGrant checks that a retry does not restart the maximum hold time.
func TestOverdueAfterLostGrant(t *testing.T) {
	eachLimit(t, 1, func(s *limitScene, kind string, limit time.Duration) {
		s.lostGrants.Store(1)
		began := time.Now()
		l := s.acquire(kind, limit, 0)
		lostAt, _ := s.expectLoss(l, client.CauseOverdue)
		if held := lostAt.Sub(began); held > limit || held < limit-min(limit, limitTTL)/5 || l.TTL() != limitTTL {
			s.Errorf("held for %v with TTL %v", held, l.TTL())
		}
	})
}

// TestOverdueWithoutRenewals checks outages that begin before and during the hold's last TTL.
func TestOverdueWithoutRenewals(t *testing.T) {
	for left, cause := range map[time.Duration]client.Cause{limitTTL * 7 / 6: client.CauseUnreachable, limitTTL / 2: client.CauseOverdue} {
		eachLimit(t, 1, func(s *limitScene, kind string, limit time.Duration) {
			l := s.acquire(kind, limit, 0)
			time.Sleep(limit - left)
			s.noRenewals.Store(true)
			switch {
			case limit < limitTTL, limit == limitTTL && kind == "implicit":
				s.expectLoss(l, client.CauseOverdue)
			case limit > limitTTL && kind != "followed", left < limitTTL:
				s.expectLoss(l, cause)
			default: // the lease and the limit end together
				s.expectLoss(l, "")
			}
		})
	}
}

// TestRecallDoesNotExtendLimit checks that a recall with a later deadline is reported, but adds no time.
func TestRecallDoesNotExtendLimit(t *testing.T) {
	eachLimit(t, 1, func(s *limitScene, kind string, limit time.Duration) {
		l := s.acquire(kind, limit, 0)
		time.Sleep(limit - min(limit, limitTTL)*3/5)
		if err := s.rival.Recall(s.Context(), "a", client.RecallRequest{Within: time.Hour, By: "ops"}); err != nil {
			s.Fatal(err)
		}
		s.expectLoss(l, client.CauseOverdue)
		if r, ok := l.Recall(); !ok || r.By != "ops" || r.HoldLimit {
			s.Errorf("%+v", r)
		}
	})
}

// TestRecallBeforeLimit checks that a recall with an earlier deadline remains the cause.
func TestRecallBeforeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := memnet.Address()
		serveAt(t, address, "")
		s := newLimitScene(t, address, 1)
		l := s.acquire("implicit", time.Hour, 0)
		if err := s.rival.Recall(t.Context(), "a", client.RecallRequest{Within: 2 * limitTTL}); err != nil {
			t.Fatal(err)
		}
		if s.expectLoss(l, client.CauseRecalled); len(s.warnings) > 0 {
			t.Error("warned about the maximum hold time")
		}
	})
}

// TestOverdueAcrossRestart checks that a limit survives a restart before and during the last TTL.
func TestOverdueAcrossRestart(t *testing.T) {
	const limit = 5 * limitTTL
	for _, at := range []time.Duration{limit / 2, limit - limitTTL*3/5} {
		synctest.Test(t, func(t *testing.T) {
			address, dir := memnet.Address(), t.TempDir()
			stop := serveAt(t, address, dir)
			s := newLimitScene(t, address, 1)
			l := s.acquire("implicit", limit, 0)
			began := time.Now()
			time.Sleep(at)
			stop()
			serveAt(t, address, dir)
			if lostAt, _ := s.expectLoss(l, client.CauseOverdue); lostAt.Sub(began) < limit-limitTTL/5 || lostAt.Sub(began) > limit+limitTTL {
				t.Errorf("held for %v", lostAt.Sub(began))
			}
		})
	}
}

// TestOverdueLockLeavesItsLease checks that other locks continue, and that lock-delay applies.
func TestOverdueLockLeavesItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := memnet.Address()
		serveAt(t, address, "")
		s := newLimitScene(t, address, 1)
		l := s.acquire("explicit", time.Second, 2*limitTTL)
		kept, err := s.lease.TryAcquire(t.Context(), "b", client.AtMost(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		if lostAt, grantedAt := s.expectLoss(l, client.CauseOverdue); grantedAt.Sub(lostAt) < 2*limitTTL || kept.Err() != nil {
			t.Errorf("granted again after %v; the other lock: %v", grantedAt.Sub(lostAt), kept.Err())
		}
		k, err := s.rival.Get(t.Context(), "b")
		if err != nil || k.Holders[0].HoldAtMost != time.Hour || k.Holders[0].HoldRemaining.Round(time.Second) != time.Hour-13*time.Second {
			t.Errorf("%+v, %v", k, err)
		}
	})
}

// TestElectWithLimit checks that a maximum hold time ends a term, and that the leader campaigns again.
func TestElectWithLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address := memnet.Address()
		serveAt(t, address, "")
		terms := 0
		err := newLimitScene(t, address, 1).holder.Elect(t.Context(), "a", "", func(ctx context.Context, l *client.Lock) error {
			if terms++; terms > 1 {
				return nil
			}
			if lost := waitForLoss(t, l); lost.Cause != client.CauseOverdue || context.Cause(ctx) != error(lost) {
				t.Errorf("%v; the term ended with %v", lost, context.Cause(ctx))
			}
			return errors.New("the first term is over")
		}, client.AtMost(time.Second))
		if err != nil || terms != 2 {
			t.Errorf("%v after %d terms", err, terms)
		}
	})
}

func TestInvalidAtMostNeedsNoServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOf(t, memnet.Address())
		for _, d := range []time.Duration{0, -time.Second, 99 * time.Millisecond, 366 * 24 * time.Hour} {
			_, err := c.TryAcquire(t.Context(), "a", client.AtMost(d))
			if e, ok := errors.AsType[*client.Error](err); !ok || !errors.Is(err, client.ErrInvalid) || e.Field != "hold_at_most" || !strings.Contains(e.Message, "AtMost") {
				t.Errorf("%v: %v", d, err)
			}
		}
	})
}

// TestSlots checks that a hold gets the lowest free slots of each lock, and that listings agree.
func TestSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		first := acquire(t, c, "gpu", client.Limit(4))
		second := acquire(t, c, "gpu", client.Limit(4))
		if err := first.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		both, err := c.AcquireAll(t.Context(), []string{"port", "gpu"}, client.Limit(4), client.Permits(2))
		if err != nil {
			t.Fatal(err)
		}
		k, _ := c.Get(t.Context(), "gpu")
		lease, _ := c.Admin().Lease(t.Context(), both.LeaseID())
		got := fmt.Sprint(first.Slots(), second.Share().Slots(), both.Slots(), both.SlotsFor("port"), both.SlotsFor("other"),
			acquire(t, c, "plain").Slots(), k.Holders[1].Slots, lease.Holds[0].Locks[0].Slots())
		if want := "[0] [1] [0 2] [0 1] [] [] [0 2] [0 2]"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
	})
}
