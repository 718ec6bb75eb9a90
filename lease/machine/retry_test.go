package machine

import (
	"bytes"
	"testing"
)

// TestLateDuplicateIsRejectedAfterRestore checks that a snapshot includes a lease's ended
// requests.
func TestLateDuplicateIsRejectedAfterRestore(t *testing.T) {
	m := New(0)
	id := m.Apply(Batch{Commands: []Command{&GrantLease{TTL: 1}}}).Results[0].Lease
	acquire := func(m *Machine, r RequestID) Result {
		return m.Apply(Batch{Commands: []Command{
			&Acquire{Lease: id, Request: r, LowestOpen: 1, Names: []string{"a"}, Mode: Exclusive},
		}}).Results[0]
	}
	for _, r := range []RequestID{3, 5} {
		g := acquire(m, r).Hold
		if g == nil {
			t.Fatalf("request %d is not granted", r)
		}
		m.Apply(Batch{Commands: []Command{&Release{Lease: id, Token: g.Token}}})
	}
	var b bytes.Buffer
	if err := m.Snapshot(func(chunk []byte) error { b.Write(chunk); return nil }); err != nil {
		t.Fatal(err)
	}
	again, err := Restore(bytes.NewReader(b.Bytes()).Read)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*Machine{m, again} {
		for _, r := range []RequestID{3, 5} {
			if got := acquire(m, r); got.Refusal == nil || got.Refusal.Reason != ReasonRequestEnded {
				t.Errorf("request %d, late: %+v", r, got)
			}
		}
		if got := acquire(m, 4); got.Hold == nil {
			t.Errorf("request 4, in time: %+v", got)
		}
	}
}

// TestForceReleaseRetrySucceeds checks that a retry by the same caller succeeds. The same
// request from another caller fails, because that caller did not free the lock.
func TestForceReleaseRetrySucceeds(t *testing.T) {
	m := New(0)
	hold := m.Apply(Batch{Commands: []Command{&Acquire{Request: 1, Names: []string{"a"}, Mode: Exclusive, TTL: 1}}}).Results[0].Hold
	for range 2 {
		if r := m.Apply(Batch{Commands: []Command{&ForceRelease{Name: "a", Token: hold.Token, By: "ops"}}}).Results[0].Refusal; r != nil {
			t.Fatalf("%+v", r)
		}
	}
	for what, c := range map[string]*ForceRelease{"another lock": {Name: "b", Token: hold.Token, By: "ops"}, "another caller": {Name: "a", Token: hold.Token, By: "carol"}} {
		if r := m.Apply(Batch{Commands: []Command{c}}).Results[0].Refusal; r == nil || r.Reason != ReasonNotHeld {
			t.Errorf("%s: %+v", what, r)
		}
	}
}
