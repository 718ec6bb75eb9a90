package history

import (
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// acquireNamed holds or waits for one of some slots of the lock "pool".
func (r *rig) acquireNamed(owner string, slots ...string) *machine.Abandon {
	c := r.request(owner, "pool")
	c.Mode = machine.Shared
	c.Slots = slots
	c.Limit = uint32(len(slots))
	r.apply(c)
	return &machine.Abandon{Caller: c.Caller, Request: c.Request}
}

func (r *rig) closeNamed(slot string) {
	operator := machine.Caller{Principal: "operator", Force: []machine.Pattern{{Prefix: true}}}
	r.apply(&machine.Close{Caller: operator, Name: "pool", Slot: slot, IsPool: true, For: machine.Duration(time.Hour)})
}

// checkBlamed checks the owners that the owner "waiter" has waited for.
func (r *rig) checkBlamed(want ...string) {
	r.Helper()
	entries := r.query(Query{}).Entries
	wait := entries[slices.IndexFunc(entries, func(e *Entry) bool { return e.Owner == "waiter" })]
	var got []string
	for _, h := range wait.WaitedFor {
		got = append(got, h.Owner)
	}
	if !wait.Queued || !slices.Equal(got, want) {
		r.Errorf("queued = %t behind %q, want a wait behind %q", wait.Queued, got, want)
	}
}

func TestHolderBeyondTheFirstFourIsBlamed(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		for _, slot := range []string{"b", "c", "d", "e", "A"} {
			r.acquireNamed(slot, slot)
		}
		r.acquireNamed("waiter", "a")
		r.checkBlamed("A")
	})
}

func TestClosedSlotBlamesNobody(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.acquireNamed("b", "b")
		r.closeNamed("a")
		r.acquireNamed("waiter", "a")
		r.checkBlamed()
	})
}

func TestClosedLockBlamesNobody(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.acquireNamed("b", "b")
		r.closeNamed("")
		r.acquireNamed("waiter", "a")
		r.checkBlamed()
	})
}

func TestHeldSlotIsBlamedBesideAClosedOne(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.acquireNamed("b", "b")
		r.closeNamed("a")
		r.acquireNamed("waiter", "a", "b")
		r.checkBlamed("b")
	})
}

func TestFreeSlotBlamesAllHolders(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.acquireNamed("b", "b")
		r.closeNamed("c")
		r.acquire("exclusive", "pool")
		r.acquireNamed("waiter", "a")
		r.checkBlamed("b")
	})
}

func TestEndOfAnotherSlotIsNotBlamed(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		releaseB := r.acquireNamed("b", "b")
		r.closeNamed("a")
		r.acquireNamed("waiter", "a")
		r.apply(releaseB, &machine.Open{Force: []machine.Pattern{{Prefix: true}}, Principal: "operator", Name: "pool", Slot: "a"})
		r.checkBlamed()
	})
}

// TestSlotListIsDecodedInPlace uses names that the codec stores as references to the owner and the held slot.
func TestSlotListIsDecodedInPlace(t *testing.T) {
	e := &Entry{Owner: "B", Queued: true, Slots: []machine.Slot{0}, SlotNames: []string{"c"}, listed: []string{"c", "B", "a"}}
	var s Scanner
	set := s.decodeEnded(encode(nil, e.code), new(Entry))
	if want := []string{"a", "b", "c"}; !slices.Equal(set.Keys(), want) || set != s.sets.of(e.listed) {
		t.Errorf("keys = %q, want %q in the set that an open entry gets", set.Keys(), want)
	}
}
