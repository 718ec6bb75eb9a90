package lease

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
)

// countingObserver is an Observer that counts losses and turns.
type countingObserver struct {
	nopObserver
	lost  map[string]int
	turns int
}

func (h *countingObserver) Lost(hold bool, cause string) {
	if hold {
		cause += " hold"
	}
	h.lost[cause]++
}

func (h *countingObserver) Turned(time.Duration) { h.turns++ }

func TestObserverIsNotifiedOfLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, observer := NewStore(0), &countingObserver{lost: make(map[string]int)}
		r := startWith(t, Config{Clock: clockwork.NewRealClock(), Log: NewMemoryLog(store), Store: store, Observer: observer})
		defer r.stop()
		var holds []Hold
		for _, name := range []string{"released", "broken", "revoked", "expires"} {
			g, err := r.acquireImplicit(name, time.Minute, 0, 0)
			if err != nil {
				t.Fatal(err)
			}
			holds = append(holds, g)
		}
		r.release(holds[0])
		for _, op := range []Operation{&ForceReleaseRequest{Name: "broken"}, &RevokeLeaseRequest{Lease: holds[2].Lease}} {
			if _, err := r.Do(context.Background(), op); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		want := map[string]int{
			"force-released": 1, "force-released hold": 1, "revoked": 1, "revoked hold": 1, "expired": 1, "expired hold": 1,
		}
		if !maps.Equal(observer.lost, want) || observer.turns == 0 {
			t.Errorf("observed %v in %d turns, want %v", observer.lost, observer.turns, want)
		}
	})
}

// TestLongestWait checks that the longest wait counts from a request's first call, and covers
// only requests that are still waiting.
func TestLongestWait(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		waits := func(want time.Duration) {
			t.Helper()
			synctest.Wait()
			if got := r.LongestWait(); got != want {
				t.Errorf("the longest wait is %v, want %v", got, want)
			}
		}
		waits(0)
		g, err := r.acquireImplicit("a", time.Hour, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		queue := func(id RequestID) <-chan callResult[Hold] {
			call := background(func() (Hold, error) { return r.acquireImplicit("a", time.Hour, WaitForever, id) })
			time.Sleep(time.Minute)
			return call
		}
		first, second, third := queue(1), queue(2), queue(3)
		waits(3 * time.Minute)
		again := queue(1) // replaces the first call
		<-first
		waits(4 * time.Minute)
		if err := r.Abandon(context.Background(), 0, 2); err != nil {
			t.Fatal(err)
		}
		<-second
		r.release(g)
		a := <-again
		waits(2 * time.Minute)
		r.release(a.value)
		a = <-third
		waits(0)
		r.release(a.value)
	})
}

func TestCaughtUpWatchersAreCounted(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		w, err := r.Watch(context.Background(), "", 0)
		if err != nil {
			t.Fatal(err)
		}
		ready := make(chan error)
		go func() { ready <- w.Ready(context.Background()) }()
		synctest.Wait()
		if n := r.CaughtUp(); n != 1 {
			t.Errorf("%d wait for events, want 1", n)
		}
		if _, err := r.acquireImplicit("a", time.Hour, 0, 0); err != nil {
			t.Fatal(err)
		}
		<-ready
		if n := r.CaughtUp(); n != 0 {
			t.Errorf("%d have caught up, want none", n)
		}
	})
}
