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
	for name, test := range map[string]struct {
		lock    string
		wait    time.Duration
		then    func(r *rig, holder Hold)
		batches []int // their sizes
	}{
		"waits for the release": {"a", WaitForever, func(*rig, Hold) { time.Sleep(commit - 1) }, nil},
		"shares its batch": {"a", WaitForever, func(r *rig, holder Hold) {
			go r.Release(r.t.Context(), ReleaseRequest{Lease: holder.Lease, Token: holder.Token})
		}, []int{2}},
		"waits for at most two ticks": {"a", WaitForever, func(*rig, Hold) { time.Sleep(2 * tick) }, []int{1}},
		"does not wait with a read":   {"a", WaitForever, func(r *rig, _ Hold) { r.Lock(r.t.Context(), "a") }, []int{1}},
		"does not wait to be refused": {"a", 0, func(*rig, Hold) {}, []int{1}},
		"does not wait for others":    {"b", WaitForever, func(*rig, Hold) {}, []int{1}},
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
				go r.Release(t.Context(), ReleaseRequest{Lease: first.Lease, Token: first.Token})
				time.Sleep(commit)
				l.commit()
				holder := (<-second).value
				l.holding(false, false)
				l.mu.Lock()
				l.counts = nil
				l.mu.Unlock()

				background(func() (Hold, error) { return r.acquireImplicit(test.lock, time.Hour, test.wait, 0) })
				test.then(r, holder)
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
