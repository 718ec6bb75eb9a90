package gateway

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestContentionShortensDeadlines checks that a client that is not reading keeps its slot only
// briefly once another request is waiting for it.
func TestContentionShortensDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBufferLimiter()
		var leave func()
		for range maxSlots {
			var err error
			if leave, err = r.enter(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		<-r.slots // one is free
		until := make(chan time.Time, 2)
		within := func() time.Duration {
			return time.Until(<-until)
		}
		r.withDeadlines(func(at time.Time) error { until <- at; return nil }, func(next func()) {
			next()
			if within := within(); within != ioTimeout {
				t.Errorf("deadline is %v without contention", within)
			}
			r.slots <- struct{}{}
			entered := make(chan func(), 1)
			go func() {
				other, err := r.enter(t.Context())
				if err == nil {
					entered <- other
				}
			}()
			if within := within(); within != contendedTimeout {
				t.Errorf("deadline is %v under contention", within)
			}
			next()
			if within := within(); within != contendedTimeout {
				t.Errorf("%v for the next step", within)
			}
			leave()
			leave() // a second time does nothing
			(<-entered)()
		})
		if len(r.slots) != maxSlots-1 || len(r.active) != 0 {
			t.Errorf("%d slots are taken, and %d transfers are active", len(r.slots), len(r.active))
		}
	})
}
