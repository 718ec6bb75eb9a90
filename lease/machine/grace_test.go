package machine

import "testing"

// TestLongestTTLIsKeptForADay checks that the longest TTL outlives its lease, so that a backup
// taken at a quiet moment still yields a safe grace period.
func TestLongestTTLIsKeptForADay(t *testing.T) {
	m := New(0)
	apply := func(c Command) Result { return m.Apply(Batch{Term: 1, Commands: []Command{c}}).Results[0] }
	long := apply(&GrantLease{TTL: 90}).Lease
	apply(&GrantLease{TTL: 5})
	apply(&RevokeLease{Lease: long})
	for i := range 2 * forgetsPerRotation {
		if m = restored(t, snapshotOf(t, m)); m.LongestTTL() != 90 {
			t.Fatalf("after %d Forgets: %d", i, m.LongestTTL())
		}
		apply(&Forget{})
	}
	if m.LongestTTL() != 5 {
		t.Errorf("after two days: %d", m.LongestTTL())
	}
}
