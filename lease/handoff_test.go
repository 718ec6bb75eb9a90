package lease

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestRequestAfterHandoff checks what happens to a request that arrives right after a lock was
// granted to a waiter, with commits that take 3 ms.
func TestRequestAfterHandoff(t *testing.T) {
	const commit = 3 * time.Millisecond
	release := func(r *rig, h Hold) { r.Release(r.t.Context(), ReleaseRequest{Lease: h.Lease, Token: h.Token}) }
	read := func(r *rig, _ Hold) { r.Lock(r.t.Context(), "a") }
	for name, test := range map[string]struct {
		lock    string
		wait    time.Duration
		then    func(r *rig, holder Hold) // may be nil
		sleep   time.Duration
		batches []int // their sizes
	}{
		"waits for the release":       {"a", WaitForever, nil, commit - 1, nil},
		"shares its batch":            {"a", WaitForever, release, 0, []int{2}},
		"waits for at most two ticks": {"a", WaitForever, nil, 2 * tick, []int{1}},
		"does not wait with a read":   {"a", WaitForever, read, 0, []int{1}},
		"does not wait to be refused": {"a", 0, nil, 0, []int{1}},
		"does not wait for others":    {"b", WaitForever, nil, 0, []int{1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, l := startScript(t)
				defer r.stop()
				first, err := r.acquireImplicit("a", time.Hour, 0, 0)
				if err != nil {
					t.Fatal(err)
				}
				second := background(func() (Hold, error) { return r.acquireImplicit("a", time.Hour, WaitForever, 0) })
				l.holding(true, false)
				go release(r, first)
				time.Sleep(commit)
				l.commit()
				holder := (<-second).value
				l.holding(false, false)
				l.mu.Lock()
				l.counts = nil
				l.mu.Unlock()

				background(func() (Hold, error) { return r.acquireImplicit(test.lock, time.Hour, test.wait, 0) })
				if test.then != nil {
					test.then(r, holder)
				}
				time.Sleep(test.sleep)
				synctest.Wait()
				l.mu.Lock()
				defer l.mu.Unlock()
				if !slices.Equal(l.counts, test.batches) {
					t.Errorf("batch sizes = %v, want %v", l.counts, test.batches)
				}
			})
		})
	}
}
