package machine

import "testing"

// TestSlotListsMustAgree checks that a list stored at level 10 binds later requests once the level
// has risen, also after a snapshot, and only while a holder or waiter has it.
func TestSlotListsMustAgree(t *testing.T) {
	m := NewAt(0, LevelHoldLimits)
	var request RequestID
	acquire := func(name, list string, wantRefused bool) RequestID {
		t.Helper()
		request++
		c := &Acquire{Request: request, Names: []string{name}, Mode: Shared, Limit: 2, TTL: 5, Wait: true, Metadata: []Meta{{SlotListKey, list}}}
		r := m.Apply(Batch{Commands: []Command{c}}).Results[0].Refusal
		if refused := r != nil && r.Reason == ReasonLimitDisagrees; refused != wantRefused {
			t.Fatalf("request %d with list %q: refusal = %v, want refused %t", request, list, r, wantRefused)
		}
		return request
	}
	abandon := func(id RequestID) { m.Apply(Batch{Commands: []Command{&Abandon{Request: id}}}) }

	holder := acquire("s", "a,b", false)
	abandon(acquire("s", "b,c", false))
	m.Raise(levelSlotLists)
	m = restored(t, snapshotOf(t, m))
	acquire("s", "b,a", true)
	acquire("other", "b,a", false)
	acquire("s", "", false)
	waiter := acquire("s", "a,b", false)
	acquire("s", "b,c", true)
	abandon(holder)
	acquire("s", "b,c", true)
	abandon(waiter)
	acquire("s", "b,c", false)
}
