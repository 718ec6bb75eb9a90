package lease

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// These tests check that the log never gives a lease less time than an acknowledged renewal promised.

func (r *rig) hold(name string, ttl time.Duration, request RequestID) Hold {
	r.t.Helper()
	g, err := r.acquireImplicit(name, ttl, 0, request)
	if err != nil {
		r.t.Fatal(err)
	}
	return g
}

// checkRenewalClearsMark renews a lease, and checks that the log has no mark for it afterward.
func checkRenewalClearsMark(r *rig, l *script, id ID) {
	r.t.Helper()
	if _, err := r.keepAlive(id); err != nil {
		r.t.Fatal(err)
	}
	if left := l.left(id); left != 0 {
		r.t.Errorf("mark after an acknowledged renewal = %v, want none", left)
	}
}

// TestMarkInBatchOfAnotherClear renews two leases in one request, of which one is marked. The other one
// is marked in the batch that completes the renewal.
func TestMarkInBatchOfAnotherClear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		late := r.hold("late", time.Minute, 1)
		time.Sleep(31 * time.Second)
		job := r.hold("job", 10*time.Second, 2)
		l.holding(true, false)
		background(func() (KeepAlive, error) { return r.keepAlive(late.Lease) })
		both := background(func() ([]KeepAlive, error) { return r.KeepAlive(t.Context(), []ID{late.Lease, job.Lease}) })
		time.Sleep(6 * time.Second)
		l.catchUp()
		if got := <-both; got.err != nil {
			t.Fatal(got.err)
		}
		checkRenewalClearsMark(r, l, job.Lease)
	})
}

func TestRenewalWaitsForMarkOfUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		job := r.hold("job", 10*time.Second, 1)
		l.holding(true, false)
		time.Sleep(6 * time.Second)
		l.drop(1, true, ErrOutcomeUnknown)
		renewal := background(func() (KeepAlive, error) { return r.keepAlive(job.Lease) })
		checkPending(t, renewal, "the renewal")
		l.lose("")
		l.drop(1, false, ErrNotLeader)
		if got := <-renewal; !errors.Is(got.err, ErrNotLeader) {
			t.Errorf("renewal = %v, want ErrNotLeader", got.err)
		}
	})
}
