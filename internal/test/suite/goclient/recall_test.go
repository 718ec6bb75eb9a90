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

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

// TestRecalledLockEndsAtDeadline checks that a recalled lock stays held for the time allowed,
// and that its holder loses it before another client gets it.
func TestRecalledLockEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, other := s.Client(t), s.Client(t, client.WithOwner("ops"))
		var callbacks atomic.Int64
		lease, err := c.Grant(t.Context(), 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		own := acquire(t, c, "own", client.TTL(3*time.Second), client.OnRecall(func(client.Recall) { callbacks.Add(1) }))
		under, err := lease.Acquire(t.Context(), "under")
		if err != nil {
			t.Fatal(err)
		}
		kept, err := lease.Acquire(t.Context(), "kept")
		if err != nil {
			t.Fatal(err)
		}
		// A different client renews this lock's lease.
		followed := acquire(t, other, "followed", client.UnderLeaseID(lease.ID()))
		for _, l := range []*client.Lock{own, under} {
			if err := other.Recall(t.Context(), l.Name(), client.RecallRequest{Within: 20 * time.Second, Reason: "maintenance"}); err != nil {
				t.Fatal(err)
			}
			s.Advance(1100 * time.Millisecond) // wait for a renewal, because the server may push to another user of the lease
			select {
			case <-l.Recalled():
			case <-time.After(waitTimeout):
				t.Fatal("the holder was not notified")
			}
			if r, ok := l.Recall(); !ok || r.By != "ops" || r.Reason != "maintenance" || r.Token != l.Token() || r.Remaining <= 15*time.Second || r.Remaining > 20*time.Second || l.Remaining() > 3*time.Second {
				t.Errorf("%+v", r)
			}
		}
		if err := other.Recall(t.Context(), "followed", client.RecallRequest{}); err != nil {
			t.Fatal(err)
		}
		if n := callbacks.Load(); n != 1 {
			t.Errorf("OnRecall was called %d times", n)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		for _, l := range []*client.Lock{own, under} {
			group.Go(func() {
				if next, err := other.Acquire(ctx, l.Name()); err != nil || l.Err() == nil || next.Token() <= l.Token() {
					t.Errorf("%v, while the other has it: %v", err, l.Err())
				}
			})
		}
		s.Advance(16 * time.Second)
		for _, l := range []*client.Lock{own, under} {
			if l.Err() != nil {
				t.Errorf("%s after 16 s of 20: %v", l.Name(), l.Err())
			}
		}
		if lost := waitForLoss(t, followed); lost.Cause != client.CauseRecalled {
			t.Errorf("%+v", lost)
		}
		s.Advance(6 * time.Second)
		for _, l := range []*client.Lock{own, under} {
			if lost := waitForLoss(t, l); lost.Cause != client.CauseRecalled || lost.By != "ops" || lost.Reason != "maintenance" {
				t.Errorf("%+v", lost)
			}
		}
		group.Wait()
		cancel()
		if kept.Err() != nil || lease.Err() != nil {
			t.Errorf("the rest of the lease: %v, %v", kept.Err(), lease.Err())
		}
	})
}

// TestRecallReachesUnlistedHolder checks that a holder beyond the 100 that a server lists is
// notified of a recall, even under a lease that another client renews.
func TestRecallReachesUnlistedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c, other := s.Client(t), s.Client(t, client.WithOwner("ops"))
		lease, err := c.Grant(t.Context(), 3*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		for range 100 {
			if _, err := lease.Acquire(t.Context(), "crowd", client.Shared()); err != nil {
				t.Fatal(err)
			}
		}
		last := acquire(t, other, "crowd", client.Shared(), client.UnderLeaseID(lease.ID()))
		if err := other.Recall(t.Context(), "crowd", client.RecallRequest{Token: last.Token(), Within: time.Minute, Reason: "maintenance"}); err != nil {
			t.Fatal(err)
		}
		s.Advance(1100 * time.Millisecond)
		select {
		case <-last.Recalled():
		case <-time.After(waitTimeout):
			t.Fatal("the holder was not notified")
		}
		if r, ok := last.Recall(); !ok || r.By != "ops" || r.Reason != "maintenance" || r.Remaining <= 50*time.Second || r.Remaining > time.Minute {
			t.Errorf("%+v", r)
		}
	})
}

// TestMissedRecallArrivesWithRenewal checks that a holder soon learns of a recall, however long
// its TTL, when a reconnect or leader change keeps the server from pushing it.
func TestMissedRecallArrivesWithRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		l := acquire(t, s.Client(t), "a", client.TTL(time.Hour))
		s.Cut()
		s.Restore()
		if err := s.Client(t).Recall(t.Context(), "a", client.RecallRequest{Within: time.Hour}); err != nil {
			t.Fatal(err)
		}
		s.Advance(time.Minute)
		if _, ok := l.Recall(); !ok {
			t.Error("the holder was not notified within a minute")
		}
	})
}

// TestSetValueAfterCanceledCalls checks that a call takes effect regardless of earlier calls
// that overlapped or were canceled.
func TestSetValueAfterCanceledCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		l := acquire(t, c, "a", client.Metadata(map[string]string{"job": "7"}), client.Value("new"))
		var group sync.WaitGroup
		for range 10 {
			group.Go(func() {
				ctx, cancel := context.WithCancel(t.Context())
				go cancel()
				l.SetValue(ctx, "given up") // may or may not take effect
			})
		}
		group.Wait()
		if err := l.SetValue(t.Context(), "last"); err != nil {
			t.Fatal(err)
		}
		k, err := c.Get(t.Context(), "a")
		if err != nil || k.Holders[0].Value() != "last" || k.Holders[0].Metadata["job"] != "7" {
			t.Errorf("%v %+v", err, k.Holders)
		}
	})
}

// TestValueSizeLimit checks that a value and its key may total exactly 4 KiB.
func TestValueSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		most := strings.Repeat("x", 4<<10-len("value"))
		l := acquire(t, c, "a", client.Value(most))
		if err := l.SetValue(t.Context(), most[1:]+"y"); err != nil {
			t.Error(err)
		}
		if err := l.SetValue(t.Context(), most+"x"); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("a byte more: %v", err)
		}
		if _, err := c.Acquire(t.Context(), "b", client.Value(most+"x")); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("a byte more: %v", err)
		}
		if k, err := c.Get(t.Context(), "a"); err != nil || k.Holders[0].Value() != most[1:]+"y" {
			t.Errorf("%v: %d bytes", err, len(k.Holders[0].Value()))
		}
		if _, err := c.TryAcquire(t.Context(), "a"); !errors.Is(err, client.ErrNotAcquired) {
			t.Errorf("TryAcquire behind the large value: %v", err)
		}
	})
}

// TestPermits checks that a request for several permits waits until enough are free, and that
// smaller requests do not overtake it.
func TestPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		two := acquire(t, c, "gpu", client.Limit(4), client.Permits(2))
		acquire(t, c, "gpu", client.Limit(4))
		if _, err := c.TryAcquire(t.Context(), "gpu", client.Limit(4), client.Permits(2)); !errors.Is(err, client.ErrNotAcquired) {
			t.Fatal(err)
		}
		var group sync.WaitGroup
		group.Go(func() { acquire(t, c, "gpu", client.Limit(4), client.Permits(3)) })
		eventually(t, "three wait", func() bool { k, err := c.Get(t.Context(), "gpu"); return err == nil && k.WaiterCount == 1 })
		if _, err := c.TryAcquire(t.Context(), "gpu", client.Limit(4)); !errors.Is(err, client.ErrNotAcquired) {
			t.Errorf("it overtakes: %v", err)
		}
		if err := two.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		group.Wait()
		if k, err := c.Get(t.Context(), "gpu"); err != nil || k.HolderCount != 2 || k.Holders[1].Permits != 3 {
			t.Errorf("%v %+v", err, k)
		}
	})
}

// TestNewLimitWaitsForOldHolders checks that a request with a different limit waits, up to its
// timeout, until the holders with the old limit are gone. Without a wait, it is rejected.
func TestNewLimitWaitsForOldHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		lease, err := c.Grant(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		old := []*client.Lock{acquire(t, c, "pool", client.Limit(2)), acquire(t, c, "pool", client.Limit(2))}
		var e *client.Error
		if _, err := c.TryAcquire(t.Context(), "pool", client.Limit(3)); !errors.As(err, &e) || e.Reason != "LIMIT_DISAGREES" {
			t.Errorf("without a wait: %v", err)
		}
		began := time.Now()
		if _, err := c.Acquire(t.Context(), "pool", client.Limit(3), client.Wait(5*time.Second)); !errors.Is(err, client.ErrNotAcquired) || !strings.Contains(err.Error(), "limit 2") || time.Since(began).Round(time.Second) != 5*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		short, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := lease.Acquire(short, "pool", client.Limit(3)); !errors.Is(err, client.ErrNotAcquired) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
		var group sync.WaitGroup
		for range 3 {
			group.Go(func() { acquire(t, c, "pool", client.Limit(3)) })
		}
		group.Go(func() { // closing the client also ends the wait
			closed := s.Client(t)
			time.AfterFunc(time.Second, func() { closed.Close() })
			if _, err := closed.Acquire(t.Context(), "pool", client.Limit(3)); !errors.Is(err, client.ErrClosed) {
				t.Errorf("%v", err)
			}
		})
		for _, l := range old {
			time.Sleep(20 * time.Second)
			if k, err := c.Get(t.Context(), "pool"); err != nil || k.Limit != 2 {
				t.Errorf("%v; %+v", err, k)
			}
			if err := l.Release(t.Context()); err != nil {
				t.Error(err)
			}
		}
		group.Wait()
	})
}
