package lease

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestRoutineRenewalsShareRound renews a lease right after a confirmation round that took 1 ms.
func TestRoutineRenewalsShareRound(t *testing.T) {
	const ttl = 12 * time.Second
	for name, test := range map[string]struct {
		age       time.Duration // of the lease
		newLeader bool
		read      bool
		waits     bool
	}{
		"on schedule":       {age: ttl / 3, waits: true},
		"late":              {age: ttl / 2},
		"early":             {age: ttl / 10},
		"at a new leader":   {age: ttl / 10, newLeader: true, waits: true},
		"along with a read": {age: ttl / 3, read: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, l := startScript(t)
				defer r.stop()
				time.Sleep(ttl)
				id := r.mustGrantLease(ttl)
				if test.newLeader {
					l.lead(2)
				}
				time.Sleep(test.age)
				l.holding(false, true)
				go r.Lock(t.Context(), "a")
				time.Sleep(time.Millisecond)
				l.confirm(nil)
				l.holding(false, false)

				renewed := background(func() (KeepAlive, error) { return r.keepAlive(id) })
				if test.read {
					r.Lock(t.Context(), "a")
				}
				synctest.Wait()
				if waits := len(renewed) == 0; waits != test.waits {
					t.Errorf("the renewal waits = %v, want %v", waits, test.waits)
				}
				began := time.Now()
				if got := <-renewed; got.err != nil || time.Since(began) > maxRoundPause+tick {
					t.Errorf("renewal = %v after %v, want success within the pause", got.err, time.Since(began))
				}
			})
		})
	}
}
