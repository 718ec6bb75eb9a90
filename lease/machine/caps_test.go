package machine

import "testing"

// TestCaps checks that a principal's leases and waiters are counted, also across snapshots,
// and that ending them frees capacity.
func TestCaps(t *testing.T) {
	capped := Caller{Principal: "cert:alice", Caps: Caps{Leases: 2, Waiters: 1}}
	other := Caller{Principal: "cert:bob", Caps: capped.Caps}
	acquire := func(by Caller, req RequestID, name string) Command {
		return &Acquire{Caller: by, Request: req, Names: []string{name}, Mode: Exclusive, TTL: 9, Wait: true}
	}
	m := New(0)
	for i, step := range []struct {
		Command
		refused string // the field
	}{
		{acquire(capped, 1, "a"), ""},             // lease 1
		{&GrantLease{Caller: capped, TTL: 9}, ""}, // lease 2
		{acquire(capped, 2, "b"), "leases"},
		{&GrantLease{Caller: capped, Request: 3, TTL: 9}, "leases"},
		{acquire(capped, 1, "a"), ""}, // a retry
		{acquire(other, 4, "b"), ""},  // lease 3
		{&Acquire{Caller: capped, Lease: 2, Request: 1, Names: []string{"b"}, Mode: Exclusive, Wait: true}, ""},
		{&Acquire{Caller: capped, Lease: 2, Request: 2, Names: []string{"b"}, Mode: Exclusive, Wait: true}, "waiters"},
		{&Acquire{Caller: capped, Lease: 2, Request: 3, Names: []string{"c"}, Mode: Exclusive, Wait: true}, ""}, // it need not wait
		{&Release{Caller: other, Lease: 3, Token: 2}, ""},                                                       // ends the wait with a grant
		{&Acquire{Caller: capped, Lease: 2, Request: 4, Names: []string{"a"}, Mode: Exclusive, Wait: true}, ""},
		{&Abandon{Caller: capped, Lease: 2, Request: 4}, ""}, // ends the wait without a grant
		{&Acquire{Caller: capped, Lease: 2, Request: 5, Names: []string{"a"}, Mode: Exclusive, Wait: true}, ""},
		{&RevokeLease{Caller: capped, Lease: 2}, ""},
		{acquire(capped, 5, "a"), ""}, // lease 4 waits for lease 1
		{acquire(capped, 6, "x"), "leases"},
	} {
		r := doAll(m, step.Command)[0].Refusal
		switch {
		case step.refused == "" && r != nil:
			t.Fatalf("step %d: %v", i, r)
		case step.refused != "" && (r == nil || r.Reason != ReasonExhausted || r.Field != step.refused):
			t.Fatalf("step %d: %v, want too many %s", i, r, step.refused)
		}
		m = restored(t, snapshotOf(t, m))
	}
	// The refused request IDs have ended, so a late duplicate is not granted.
	doAll(m, &RevokeLease{Caller: capped, Lease: 1})
	for i, r := range doAll(m, acquire(capped, 2, "b"), &GrantLease{Caller: capped, Request: 3, TTL: 9}) {
		if r.Refusal == nil || r.Refusal.Reason != ReasonRequestEnded {
			t.Errorf("late duplicate %d: %v", i, r.Refusal)
		}
	}
	doAll(m, &ExpireLeases{Leases: []LeaseID{3, 4}, Term: 1})
	doAll(m, &GrantLease{Caller: Caller{Principal: "next"}, TTL: 9}) // drops the last used entry
	if m.usage.Len() != 1 {
		t.Errorf("a principal without leases is still counted: %v", m.usage.Keys())
	}
}

// TestLockCap checks that holds, waits and minimum hold times count, also across snapshots, and only from their level on.
func TestLockCap(t *testing.T) {
	capped := Caller{Principal: "cert:alice", Caps: Caps{Locks: 3}}
	acquire := func(req RequestID, atLeast Duration, names ...string) Command {
		return &Acquire{Caller: capped, Lease: 1, Request: req, Names: names, Mode: Exclusive, Wait: true, AtLeast: atLeast}
	}
	for _, level := range []Level{levelLockCaps - 1, levelLockCaps} {
		m := NewAt(0, level)
		for i, step := range []struct {
			Command
			isRefused bool
		}{
			{&GrantLease{Caller: capped, TTL: 9}, false},
			{acquire(1, 0, "a", "b", "c", "d"), true},
			{&Abandon{Caller: capped, Lease: 1, Request: 1}, false},
			{acquire(2, 5, "closed"), false},
			{&Abandon{Caller: capped, Lease: 1, Request: 2}, false},
			{acquire(3, 0, "a"), false},
			{acquire(4, 0, "a"), false}, // waits
			{acquire(4, 0, "a"), false}, // a retry
			{acquire(5, 0, "e"), true},
			{&GrantLease{Caller: capped, TTL: 9}, false},
			{&ForceRelease{Name: "closed"}, false},
			{acquire(6, 0, "f"), false},
			{&Abandon{Caller: capped, Lease: 1, Request: 3}, false}, // grants the wait
			{acquire(7, 0, "g"), false},
			{acquire(8, 0, "h"), true},
		} {
			r := doAll(m, step.Command)[0].Refusal
			if want := step.isRefused && level >= levelLockCaps; (r != nil) != want || want && r.Field != "locks" {
				t.Fatalf("level %d, step %d: refusal = %v, want one for locks: %t", level, i, r, want)
			}
			m = restored(t, snapshotOf(t, m))
		}
	}
}
