package machine

import "testing"

// TestBreakReasonSurvivesSnapshot covers both records of a loss: the tombstone of an implicit
// lease, and the list in an explicit one.
func TestBreakReasonSurvivesSnapshot(t *testing.T) {
	for _, isExplicit := range []bool{false, true} {
		m := New(0)
		acquire := &Acquire{Request: 1, Names: []string{"a"}, Mode: Exclusive, TTL: 1}
		if isExplicit {
			do(m, &GrantLease{Request: 9, TTL: 1})
			acquire.Lease, acquire.TTL = 1, 0
		}
		token := do(m, acquire).Hold.Token
		do(m, &ForceRelease{Name: "a", By: "ops", Reason: "stuck"})
		r := do(restored(t, snapshotOf(t, m)), &Release{Lease: 1, Name: "a", Token: token}).Refusal
		if r == nil || r.Ended == nil || r.Ended.Reason != "stuck" {
			t.Errorf("explicit lease %t: release = %+v, want a refusal with the reason", isExplicit, r)
		}
	}
}

func TestBreakReasonNeedsItsLevel(t *testing.T) {
	old := LevelBreakReasons - 1
	if old.Supports(&ForceRelease{Reason: "stuck"}) || !old.Supports(&ForceRelease{}) {
		t.Errorf("level %d must support a break only without a reason", old)
	}
}

func TestRevokeReasonSurvivesSnapshot(t *testing.T) {
	m := New(0)
	do(m, &GrantLease{Request: 9, TTL: 1})
	token := do(m, &Acquire{Lease: 1, Request: 1, Names: []string{"a"}, Mode: Exclusive}).Hold.Token
	do(m, &RevokeLease{Lease: 1, By: "ops", Reason: "stuck"})
	m = restored(t, snapshotOf(t, m))
	for what, r := range map[string]*Refusal{"lease": m.LeaseGone(1), "hold": do(m, &Release{Lease: 1, Name: "a", Token: token}).Refusal} {
		if r == nil || r.Ended == nil || r.Ended.Reason != "stuck" {
			t.Errorf("end of the %s = %+v, want a refusal with the reason", what, r)
		}
	}
}

func TestRevokeReasonNeedsItsLevel(t *testing.T) {
	old := LevelRevokeReasons - 1
	if old.Supports(&RevokeLease{Reason: "stuck"}) || !old.Supports(&RevokeLease{}) || old.storesReason(EndRevoked) {
		t.Errorf("level %d must support a revocation only without a reason", old)
	}
}

func TestBreakIfHeldKeepsMinHoldOfEndedHold(t *testing.T) {
	m := New(0)
	hold := do(m, &Acquire{Request: 1, Names: []string{"a"}, Mode: Exclusive, TTL: 9, AtLeast: 9}).Hold
	do(m, &Release{Name: "a", Token: hold.Token})
	if got := reasonOf(do(m, &ForceRelease{Name: "a", Token: hold.Token, IfHeld: true})); got != ReasonNotHeld {
		t.Errorf("reason = %q, want %q", got, ReasonNotHeld)
	}
	if _, ok := m.findMinHold("a"); !ok {
		t.Error("the break has ended the minimum hold time")
	}
}

func TestRevocationRefusesNewerHold(t *testing.T) {
	m := New(0)
	hold := do(m, &Acquire{Request: 1, Names: []string{"a"}, Mode: Exclusive, TTL: 9}).Hold
	if got := reasonOf(do(m, &RevokeLease{Lease: hold.Lease, HighestToken: new(hold.Token - 1)})); got != ReasonLeaseChanged {
		t.Errorf("reason with an older token = %q, want %q", got, ReasonLeaseChanged)
	}
	if got := reasonOf(do(m, &RevokeLease{Lease: hold.Lease, HighestToken: &hold.Token})); got != "" {
		t.Errorf("reason with the hold's token = %q, want none", got)
	}
}
