package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
)

// TestFreezeDoesNotCount freezes the manager for a minute, and then lets a dead holder's lease run out while it is idle.
func TestFreezeDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl, step = 10 * time.Second, 50 * time.Millisecond
		clock, store := clockwork.NewFakeClock(), NewStore(0)
		r := startWith(t, Config{Clock: clock, Log: NewMemoryLog(store), Store: store, SkipFreezes: true})
		defer r.stop()
		if _, err := r.acquireImplicit("a", ttl, 0, 0); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		clock.Advance(time.Minute)
		resumed := clock.Now()
		for synctest.Wait(); store.View().Counts().Leases > 0; synctest.Wait() {
			clock.Advance(step)
		}
		if lasted := clock.Since(resumed); lasted < ttl-maxGap || lasted > ttl-maxGap+step {
			t.Errorf("the lease ended %v after the freeze, want %v", lasted, ttl-maxGap)
		}
	})
}
