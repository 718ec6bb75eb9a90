package lease

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// TestRenewalDuringRevocation renews a lease that has lost a hold, after the store has applied the
// lease's revocation and before the loop has seen it. A success would have to list the lost hold,
// which the store has forgotten.
func TestRenewalDuringRevocation(t *testing.T) {
	for name, operation := range map[string]Operation{
		"overdue":        nil,
		"recalled":       &RecallRequest{Caller: superuser, Name: "a"},
		"force-released": &ForceReleaseRequest{Caller: superuser, Name: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, l := startScript(t)
				defer r.stop()
				do := func(op Operation) Reply {
					reply, err := r.Do(t.Context(), op)
					if err != nil {
						t.Fatal(err)
					}
					return reply
				}
				id := do(&GrantLeaseRequest{TTL: 3 * time.Second}).Lease
				do(&AcquireRequest{Lease: id, Request: 1, Names: []string{"a"}, AtMost: 4 * time.Second})
				if operation != nil {
					do(operation)
				}
				for range 5 {
					time.Sleep(time.Second)
					do(&KeepAliveRequest{Leases: []ID{id}, Recalls: true})
				}
				if k, err := r.renewal(id); err != nil || len(k.Lost) != 1 {
					t.Fatalf("before the revocation: %+v, %v; want one lost hold", k, err)
				}

				finish := beginRevocation(r, l, id)
				if k, err := r.renewal(id); reason(err) != machine.ReasonLeaseEnded {
					t.Errorf("during the revocation: %+v, %v; want an ended lease", k, err)
				}
				finish()
			})
		})
	}
}

// TestForeignRenewalDuringRevocation checks that another principal cannot renew a lease whose owner
// the store has just forgotten. That would also divert the report of its loss.
func TestForeignRenewalDuringRevocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, l := startScript(t)
		defer r.stop()
		owner, other := r.NewPort(100, NewShare(100, 1000)), r.NewPort(100, NewShare(100, 1000))
		defer owner.Close(false)
		defer other.Close(false)
		submit(t, owner, func(b *Batch) { b.GrantLease(1, GrantLeaseRequest{Caller: alice, TTL: time.Minute}) })
		got, _ := replies(t, owner)
		id := got[1].Lease

		finish := beginRevocation(r, l, id)
		submit(t, other, func(b *Batch) { b.Add(1, &KeepAliveRequest{Caller: bob, Leases: []ID{id}}) })
		got, _ = replies(t, other)
		if k := got[1].KeptAlive.Leases[0]; reason(k.Err) != machine.ReasonLeaseEnded {
			t.Errorf("got %+v, want an ended lease", k)
		}
		finish()
		if _, losses := replies(t, owner); len(losses) != 1 {
			t.Errorf("the owner was told of %d losses, want 1", len(losses))
		}
	})
}

// beginRevocation applies a lease's revocation to the store. The loop sees it only when finish is called.
func beginRevocation(r *rig, l *script, id ID) (finish func()) {
	l.holding(true, false)
	revoked := background(func() (Reply, error) { return r.Do(r.t.Context(), &RevokeLeaseRequest{Caller: admin, Lease: id}) })
	p := l.nextBatch()
	outcome := l.store.Apply(p.batch)
	return func() {
		p.done(outcome, nil)
		if result := <-revoked; result.err != nil {
			r.t.Error(result.err)
		}
	}
}
