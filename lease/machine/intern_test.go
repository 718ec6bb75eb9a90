package machine

import (
	"fmt"
	"testing"
)

func TestLeasesShareTerms(t *testing.T) {
	m := New(0)
	alice, bob := &GrantLease{TTL: 9, Owner: "alice"}, &GrantLease{TTL: 9, Owner: "bob"}
	applyAll(m, alice, &RevokeLease{Lease: 1}, alice, bob, &RevokeLease{Lease: 3}, alice)
	for name, m := range map[string]*Machine{"live": m, "restored": restored(t, snapshotOf(t, m))} {
		if m.lease(2).terms != m.lease(4).terms {
			t.Errorf("the %s machine has two copies of alice's terms, want one", name)
		}
	}
}

func TestUnusedCopiesAreDropped(t *testing.T) {
	m := New(0)
	for i := range LeaseID(maxParties + 10) {
		name := fmt.Sprint("client ", i)
		applyAll(m, &GrantLease{TTL: 9, Owner: name}, &RevokeLease{Lease: i + 1, By: name})
	}
	if len(m.terms) != 1 || len(m.parties) != 10 {
		t.Errorf("the machine has %d terms and %d parties, want 1 and 10", len(m.terms), len(m.parties))
	}
	if by := m.endOfLease(1).attribution().by; by != "client 0" {
		t.Errorf("the first lease was revoked by %q, want client 0", by)
	}
}
