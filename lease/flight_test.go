package lease

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
)

// TestBatchesArePipelined checks that several batches can be in flight concurrently, and that
// further commands accumulate in the next one.
func TestBatchesArePipelined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startPipelined(t)
		defer r.stop()
		inFlight := l.fill(r)
		l.mu.Lock()
		l.counts = nil
		l.mu.Unlock()
		gathered := []<-chan callResult[Hold]{
			background(func() (Hold, error) { return r.acquireImplicit("x", time.Hour, 0, 0) }),
			background(func() (Hold, error) { return r.acquireImplicit("y", time.Hour, 0, 0) }),
		}
		if batches, _ := l.held(); batches != maxFlights {
			t.Fatalf("%d batches in the log", batches)
		}
		for i, one := range inFlight {
			checkPending(t, one, "a grant that is not committed")
			l.commit()
			if a := <-one; a.err != nil || a.value.Token != fence.Token(i+1) {
				t.Fatalf("%d: %+v %v", i, a.value, a.err)
			}
		}
		l.commit()
		for _, one := range gathered {
			if a := <-one; a.err != nil {
				t.Fatal(a.err)
			}
		}
		if !slices.Equal(l.counts, []int{2}) {
			t.Errorf("the accumulated commands were proposed in batches of %d", l.counts)
		}
		l.holding(false, false)
	})
}

// TestSmallBatchWaitsForBatchInFlight checks that while a batch is in flight, the next one
// accumulates until it is large enough.
func TestSmallBatchWaitsForBatchInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		l := newScript(store)
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Store: store, Log: l, Overlap: 3})
		defer r.stop()
		l.holding(true, false)
		batches := func() int { n, _ := l.held(); return n }
		var asked []<-chan callResult[Hold]
		for i, want := range []int{1, 1, 1, 2, 2} { // the fourth request makes three pending
			asked = append(asked, background(func() (Hold, error) { return r.acquireImplicit(fmt.Sprint(i), time.Hour, 0, 0) }))
			if n := batches(); n != want {
				t.Fatalf("%d batches in the log after %d requests, not %d", n, i+1, want)
			}
		}
		l.commit()
		if n := batches(); n != 1 {
			t.Fatalf("%d batches in flight, want 1 with the last request still pending", n)
		}
		l.commit()
		if n := batches(); n != 1 {
			t.Fatalf("%d batches in flight, want 1 for the last request", n)
		}
		l.commit()
		for _, one := range asked {
			if a := <-one; a.err != nil {
				t.Error(a.err)
			}
		}
		l.holding(false, false)
	})
}

// TestLaterBatchRejectedFirst checks that the manager copes with a log that has lost
// leadership and rejects a batch before it reports the result of an earlier one.
func TestLaterBatchRejectedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startPipelined(t)
		defer r.stop()
		l.holding(true, false)
		first := background(func() (Hold, error) { return r.acquireImplicit("a", time.Hour, 0, 1) })
		l.mu.Lock()
		l.term = 0 // not yet reported to the manager
		l.mu.Unlock()
		second := background(func() (Hold, error) { return r.acquireImplicit("b", time.Hour, 0, 2) })
		if a := <-second; !errors.Is(a.err, ErrNotLeader) {
			t.Errorf("the second: %v", a.err)
		}
		checkPending(t, first, "the first")
		l.lose("")
		l.drop(1, true, ErrOutcomeUnknown)
		if a := <-first; !errors.Is(a.err, ErrOutcomeUnknown) {
			t.Errorf("the first: %v", a.err)
		}
		l.holding(false, false)
		l.lead(2)
		g, err := r.acquireImplicit("a", time.Hour, 0, 1)
		if err != nil || g.Token != 1 {
			t.Errorf("the first again: %+v %v", g, err)
		}
		if g, err = r.acquireImplicit("b", time.Hour, 0, 2); err != nil || g.Token != 2 {
			t.Errorf("the second again: %+v %v", g, err)
		}
	})
}

// TestBoundsCountBatchesInFlight checks that limits count every batch in flight exactly once,
// even if the log has applied more than the manager has seen.
func TestBoundsCountBatchesInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		l := newScript(store)
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Store: store, Log: l, Overlap: 1, Bounds: Bounds{MaxLeases: maxFlights + 1}})
		defer r.stop()
		l.fill(r)
		first, second := l.nextBatch(), l.nextBatch()
		heard, later := store.Apply(first.batch), store.Apply(second.batch)
		first.done(heard, nil)
		last := background(func() (Hold, error) { return r.acquireImplicit("last", time.Hour, 0, 0) })
		checkPending(t, last, "the last request within the limit")
		if _, err := r.acquireImplicit("more", time.Hour, 0, 0); !errors.As(err, new(*ExhaustedError)) {
			t.Errorf("above the limit: %v", err)
		}
		second.done(later, nil)
		l.catchUp()
		if a := <-last; a.err != nil {
			t.Error(a.err)
		}
	})
}

// TestSlowExpiryDoesNotDelayNextOne checks that a small expiry batch that is slowed by a disk
// stall causes no pause before the next one, even if other requests are pending.
func TestSlowExpiryDoesNotDelayNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		for i, ttl := range []time.Duration{time.Second, 1500 * time.Millisecond} {
			if _, err := r.acquireImplicit(string(rune('a'+i)), ttl, 0, 0); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(900 * time.Millisecond) // both are marked by now
		l.holding(true, false)
		time.Sleep(200 * time.Millisecond) // the first is in the log
		other := background(func() (Hold, error) { return r.acquireImplicit("c", time.Hour, 0, 0) })
		time.Sleep(time.Second) // the second has fallen due
		l.catchUp()
		if a := <-other; a.err != nil {
			t.Fatal(a.err)
		}
		time.Sleep(tick)
		if n := r.Status().Leases; n != 1 {
			t.Errorf("%d leases, one of which fell due a while ago", n-1)
		}
	})
}

// startWithReleaseInFlight returns a manager with a waiter that has a one-second timeout, and
// an uncommitted release that will grant it.
func startWithReleaseInFlight(t *testing.T) (r *rig, l *script, released <-chan callResult[struct{}], waiter <-chan callResult[Hold]) {
	t.Helper()
	r, l = startPipelined(t)
	holder, err := r.acquireImplicit("a", time.Hour, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	waiter = background(func() (Hold, error) { return r.acquireImplicit("a", time.Hour, time.Second, 0) })
	checkPending(t, waiter, "the waiter")
	l.holding(true, false)
	released = background(func() (struct{}, error) {
		return struct{}{}, r.Release(t.Context(), ReleaseRequest{Lease: holder.Lease, Token: holder.Token})
	})
	return r, l, released, waiter
}

// checkGrantKept checks that the waiter is granted, and that its grant is not undone.
func checkGrantKept(t *testing.T, r *rig, released <-chan callResult[struct{}], waiter <-chan callResult[Hold]) {
	t.Helper()
	if a := <-released; a.err != nil {
		t.Fatal(a.err)
	}
	a := <-waiter
	if a.err != nil {
		t.Fatalf("the waiter: %v", a.err)
	}
	synctest.Wait()
	if check, err := r.CheckToken(t.Context(), "a", a.value.Token); err != nil || !check.Live {
		t.Errorf("its grant was undone: %+v %v", check, err)
	}
}

// TestGrantBeatsTimeoutWhileLogIsFull checks that a grant that is in flight when the wait
// times out is kept, even if the log is too full to take the timeout.
func TestGrantBeatsTimeoutWhileLogIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l, released, waiter := startWithReleaseInFlight(t)
		defer r.stop()
		for n := range maxFlights - 1 {
			background(func() (Hold, error) { return r.acquireImplicit(string(rune('b'+n)), time.Hour, 0, 0) })
		}
		time.Sleep(1100 * time.Millisecond)
		if batches, _ := l.held(); batches != maxFlights {
			t.Fatalf("%d batches in the log", batches)
		}
		checkPending(t, waiter, "the waiter, whose time is up")
		l.catchUp()
		checkGrantKept(t, r, released, waiter)
	})
}

// TestGrantBeatsTimeoutLaterInLog checks that a grant is kept if its release precedes the
// timeout in the log.
func TestGrantBeatsTimeoutLaterInLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l, released, waiter := startWithReleaseInFlight(t)
		defer r.stop()
		time.Sleep(1100 * time.Millisecond)
		background(func() (Hold, error) { return r.acquireImplicit("b", time.Hour, 0, 0) })
		if batches, _ := l.held(); batches != 2 {
			t.Fatalf("%d batches in the log", batches)
		}
		l.catchUp()
		checkGrantKept(t, r, released, waiter)
	})
}

// TestRetryInFlightPreventsExpiry checks that no expiry is proposed while a retry for that
// lease is in flight, even if other requests are pending.
func TestRetryInFlightPreventsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		asked := AcquireRequest{Names: []string{"a"}, TTL: 300 * time.Millisecond, Request: 7, Attempt: 1} // too short to be marked
		first, err := r.Acquire(t.Context(), asked)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(250 * time.Millisecond)
		l.holding(true, false)
		asked.Attempt = 2
		repeat := background(func() (Hold, error) { return r.Acquire(t.Context(), asked) })
		time.Sleep(100 * time.Millisecond) // it has fallen due
		other := background(func() (Hold, error) { return r.acquireImplicit("b", time.Hour, 0, 0) })
		time.Sleep(tick)
		l.catchUp()
		if a := <-repeat; a.err != nil || a.value.Token != first.Token {
			t.Errorf("the retry: %+v, %v", a.value, a.err)
		}
		<-other
		time.Sleep(100 * time.Millisecond)
		if check, err := r.CheckToken(t.Context(), "a", first.Token); err != nil || !check.Live {
			t.Errorf("its lease was ended: %+v %v", check, err)
		}
	})
}

// TestBacklogIsLimited checks that a full backlog rejects new acquisitions immediately.
// Renewals are always accepted, and retries and releases up to twice the limit.
func TestBacklogIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		l := newScript(store)
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Store: store, Log: l, Overlap: 100, Bounds: Bounds{MaxPending: 10}})
		defer r.stop()
		held, err := r.acquireImplicit("held", time.Hour, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		l.holding(true, false)
		var asked []<-chan callResult[Hold]
		for i := range 11 { // the first is in the log
			asked = append(asked, background(func() (Hold, error) { return r.acquireImplicit(fmt.Sprint(i), time.Hour, 0, 0) }))
			synctest.Wait()
		}
		var exhausted *ExhaustedError
		elapsed.AtMost(t, 0, "rejecting an acquisition", func() {
			if _, err := r.acquireImplicit("one more", time.Hour, 0, 0); !errors.As(err, &exhausted) || exhausted.Max != 10 {
				t.Errorf("one more: %v", err)
			}
		})
		p := r.NewPort(100, NewShare(100, 1000))
		submit(t, p, func(b *Batch) { b.Acquire(1, implicitRequest(1, 0, "x")) })
		if got, _ := replies(t, p); !errors.As(got[1].Err, &exhausted) {
			t.Errorf("on a port: %v", got[1].Err)
		}
		p.Close(false)
		if got, err := r.KeepAlive(t.Context(), []ID{held.Lease}); err != nil || got[0].Err != nil {
			t.Errorf("a renewal: %v %v", got, err)
		}
		again := background(func() (Hold, error) {
			return r.Acquire(t.Context(), AcquireRequest{Names: []string{"again"}, TTL: time.Hour, Request: 77, Attempt: 2})
		})
		checkPending(t, again, "a retry")
		var released []<-chan callResult[struct{}]
		for range 9 {
			released = append(released, background(func() (struct{}, error) {
				return struct{}{}, r.Release(t.Context(), ReleaseRequest{Lease: held.Lease, Token: held.Token})
			}))
			synctest.Wait()
		}
		checkPending(t, released[8], "a release")
		if err := r.Release(t.Context(), ReleaseRequest{Lease: held.Lease, Token: held.Token}); !errors.As(err, &exhausted) || exhausted.Max != 20 {
			t.Errorf("a release too many: %v", err)
		}
		l.catchUp()
		for i, one := range append(asked, again) {
			if a := <-one; a.err != nil {
				t.Errorf("%d: %v", i, a.err)
			}
		}
		for _, one := range released {
			<-one
		}
		if _, err := r.acquireImplicit("one more", time.Hour, 0, 0); err != nil {
			t.Errorf("with an empty backlog: %v", err)
		}
	})
}

// TestConnectionBacklogQuota checks that one connection may use an eighth of the backlog,
// regardless of its number of streams. Commands that failed with a leader change do not count.
func TestConnectionBacklogQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		l := newScript(store)
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Store: store, Log: l, Overlap: 1000, Bounds: Bounds{MaxPending: 80}})
		defer r.stop()
		share := NewShare(100, 1000)
		ports := []*Port{r.NewPort(100, share), r.NewPort(100, share), r.NewPort(100, NewShare(100, 1000))}
		ask := func(p *Port, n int) (refused int) {
			b := p.Batch(n)
			for i := range n {
				b.Add(uint64(i+1), &GrantLeaseRequest{TTL: time.Hour})
			}
			p.Submit(b)
			got, _ := replies(t, p)
			for _, r := range got {
				if errors.As(r.Err, new(*ExhaustedError)) {
					refused++
				}
			}
			return refused
		}
		for round := range 2 {
			l.holding(true, false)
			first := background(func() (Hold, error) { return r.acquireImplicit("first", time.Hour, 0, 0) }) // is in the log
			synctest.Wait()
			if n := ask(ports[0], 6); n != 0 {
				t.Errorf("round %d: %d of 6 were refused", round, n)
			}
			if n := ask(ports[1], 6); n != 2 {
				t.Errorf("round %d: %d of 6 more were refused", round, n)
			}
			if n := ask(ports[2], 6); n != 0 {
				t.Errorf("round %d: %d of another connection's 6", round, n)
			}
			l.lose("")
			l.catchUp()
			<-first
			for _, p := range ports {
				replies(t, p)
			}
			l.lead(uint64(round) + 2)
		}
		for _, p := range ports {
			p.Close(false)
		}
	})
}
