package lease

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease/machine"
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

// TestExpiryOfUnknownOutcomeIsFinal rejects the second attempt at an expiry whose first attempt was applied.
func TestExpiryOfUnknownOutcomeIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		job := r.hold("job", 900*time.Millisecond, 1) // too short for a mark
		time.Sleep(800 * time.Millisecond)
		l.holding(true, true)
		time.Sleep(200 * time.Millisecond)
		renewal := background(func() (KeepAlive, error) { return r.keepAlive(job.Lease) })
		l.drop(1, true, ErrOutcomeUnknown)
		retry := l.nextBatch()
		r.inOneTurn(func() {
			retry.done(machine.Outcome{}, ErrNotLeader)
			l.confirms[0](nil)
		})
		l.catchUp()
		if got := <-renewal; got.err == nil {
			t.Error("the renewal of an expired lease was acknowledged")
		}
	})
}

// TestLeaseBecomesRenewableDuringClear renews two marked leases in one request. One is expiring when the
// renewal is confirmed, but the log rejects its expiry.
func TestLeaseBecomesRenewableDuringClear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startPipelined(t)
		defer r.stop()
		job, late := r.hold("job", 10*time.Second, 1), r.hold("late", 15*time.Second, 2)
		time.Sleep(9900 * time.Millisecond)
		l.holding(true, false)
		time.Sleep(200 * time.Millisecond)
		both := background(func() ([]KeepAlive, error) { return r.KeepAlive(t.Context(), []ID{job.Lease, late.Lease}) })
		l.drop(1, false, ErrNotLeader)
		l.commit()
		if got := <-both; got.err != nil || got.value[0].Err != nil {
			t.Fatalf("renewal = %+v, want success", got)
		}
		if left := l.left(job.Lease); left != 0 {
			t.Errorf("mark after an acknowledged renewal = %v, want none", left)
		}
	})
}

// TestRecallEndsDuringClear is the same for an old client, whose lease is not renewed while a hold is recalled.
func TestRecallEndsDuringClear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		session, _ := r.GrantLease(t.Context(), GrantLeaseRequest{TTL: 10 * time.Second})
		job := r.mustAcquire(AcquireRequest{Lease: session.ID, Names: []string{"job"}})
		late := r.hold("late", 10*time.Second, 1)
		if err := r.Recall("job", 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Second)
		l.holding(true, false)
		go r.Release(t.Context(), ReleaseRequest{Lease: job.Lease, Name: "job", Token: job.Token})
		synctest.Wait()
		both := background(func() ([]KeepAlive, error) { return r.KeepAlive(t.Context(), []ID{job.Lease, late.Lease}) })
		l.catchUp()
		if got := <-both; got.err != nil || got.value[0].Err != nil {
			t.Fatalf("renewal = %+v, want success", got)
		}
		if left := l.left(job.Lease); left != 0 {
			t.Errorf("mark after an acknowledged renewal = %v, want none", left)
		}
	})
}

// inOneTurn blocks the loop while fn runs, so that it handles everything that fn posts before it proposes again.
func (r *rig) inOneTurn(fn func()) {
	resume := make(blocker)
	r.inbox.put(resume)
	synctest.Wait()
	fn()
	close(resume)
	synctest.Wait()
}

type blocker chan struct{}

func (b blocker) handle(*loop) { <-b }
