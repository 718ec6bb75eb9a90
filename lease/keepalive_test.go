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

				l.holding(true, false)
				revoked := background(func() (Reply, error) { return r.Do(t.Context(), &RevokeLeaseRequest{Lease: id}) })
				p := l.nextBatch()
				outcome := l.store.Apply(p.batch)
				if k, err := r.renewal(id); reason(err) != machine.ReasonLeaseEnded {
					t.Errorf("during the revocation: %+v, %v; want an ended lease", k, err)
				}
				p.done(outcome, nil)
				if result := <-revoked; result.err != nil {
					t.Error(result.err)
				}
			})
		})
	}
}
