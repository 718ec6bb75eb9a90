package machine

import (
	"fmt"
	"slices"
	"testing"
)

// request applies an acquisition of one lock with a new request ID. It is exclusive by default.
func request(m *Machine, name string, c Acquire) Result {
	c.Names, c.Request, c.Mode = []string{name}, RequestID(m.revision+m.memory.count+1), max(c.Mode, Exclusive)
	if c.Lease == 0 {
		c.TTL = 9
	}
	return applyAll(m, &c).Results[0]
}

func addLocks(m *Machine, id LeaseID, prefix string, n int) {
	for i := range n {
		request(m, fmt.Sprint(prefix, i), Acquire{Lease: id})
	}
}

func countEvents(out Outcome, kind EventKind) int {
	return len(slices.DeleteFunc(slices.Clone(out.Events), func(e Event) bool { return e.Kind != kind }))
}

// TestEndedLeaseLooksFree compares a try with the same one at the last level that ends a lease in one command.
func TestEndedLeaseLooksFree(t *testing.T) {
	for name, x := range map[string]struct {
		before      []Acquire // lease 1 then ends
		try         Acquire
		wantGranted bool
	}{
		"exclusive":        {[]Acquire{{Lease: 1}}, Acquire{}, true},
		"shared twice":     {[]Acquire{{Lease: 1, Mode: Shared}, {Lease: 1, Mode: Shared}}, Acquire{}, true},
		"a later slot":     {[]Acquire{{Mode: Shared, Limit: 2}, {Lease: 1, Mode: Shared, Limit: 2}}, Acquire{Mode: Shared, Limit: 2}, true},
		"another limit":    {[]Acquire{{Lease: 1, Mode: Shared, Limit: 2}}, Acquire{Mode: Shared, Limit: 3}, true},
		"a waiting writer": {[]Acquire{{Mode: Shared}, {Lease: 1, Wait: true}}, Acquire{Mode: Shared}, true},
		"hold and wait":    {[]Acquire{{Lease: 1}, {Lease: 1, Wait: true}}, Acquire{}, true},
		"a live reader":    {[]Acquire{{Lease: 1, Mode: Shared}, {Mode: Shared}}, Acquire{}, false},
		"a live waiter":    {[]Acquire{{Lease: 1}, {Wait: true}}, Acquire{}, false},
		"a lock-delay":     {[]Acquire{{Lease: 1, LockDelay: 5}}, Acquire{}, false},
		"waits in between": {
			[]Acquire{{Mode: Shared}, {Lease: 1, Wait: true}, {Mode: Shared, Wait: true}, {Lease: 1, Wait: true}}, Acquire{Mode: Shared}, true,
		},
	} {
		isGranted := func(level Level, postpone bool) bool {
			m := NewAt(0, level)
			id := leaseWithLocks(m, StepLocks+1)
			for _, c := range x.before {
				request(m, "wanted", c)
			}
			applyAll(m, &RevokeLease{Lease: id, Postpone: postpone})
			isFree := m.IsFree(&Acquire{Names: []string{"wanted"}, Mode: Exclusive})
			granted := request(m, "wanted", x.try).Hold != nil
			if x.try.Mode != Shared && isFree != granted {
				t.Errorf("%s, level %d: IsFree = %t, want %t", name, level, isFree, granted)
			}
			return granted
		}
		got := []bool{isGranted(LevelSteppedEnds-1, false), isGranted(NewestLevel, false), isGranted(NewestLevel, true), isGranted(LevelSteppedEnds, false)}
		if want := []bool{x.wantGranted, x.wantGranted, false, false}; !slices.Equal(got, want) {
			t.Errorf("%s: granted without steps, now, if postponed, and at level 15 = %v, want %v", name, got, want)
		}
	}
}

func TestFreeingOnDemandIsBounded(t *testing.T) {
	m := New(0)
	id := leaseWithLocks(m, 0)
	for range 4 * StepLocks {
		request(m, "hot", Acquire{Lease: id, Mode: Shared})
	}
	applyAll(m, &RevokeLease{Lease: id})
	try := func(req RequestID) Command {
		return &Acquire{Request: req, TTL: 9, Names: []string{"hot"}, Mode: Exclusive}
	}
	if got, want := countEvents(applyAll(m, try(1), try(2)), EventHoldEnded), StepLocks+minFreedOnDemand; got != want {
		t.Errorf("two tries in a batch freed %d holds, want %d", got, want)
	}
}

func TestSearchOnDemandIsBounded(t *testing.T) {
	m := New(0)
	for range maxSearched + 1 {
		request(m, "hot", Acquire{Mode: Shared})
	}
	applyAll(m, &RevokeLease{Lease: leaseWithLocks(m, StepLocks+1)})
	reader := func(req RequestID) Command {
		return &Acquire{Request: RandomRequest + req, TTL: 9, Names: []string{"hot"}, Mode: Shared}
	}
	applyAll(m, reader(1))
	applyAll(m, reader(2), reader(3))
	if want := maxSearched + minSearched; m.searched != want {
		t.Errorf("two readers in a batch examined %d holders, want %d", m.searched, want)
	}
}

// TestAwaitedLocksAreFreedFirst puts more unrelated queues in front of the awaited locks than one step searches.
func TestAwaitedLocksAreFreedFirst(t *testing.T) {
	m := New(0)
	id, other := leaseWithLocks(m, 0), leaseWithLocks(m, 0)
	addLocks(m, other, "busy/", maxSearched/2)
	addLocks(m, other, "idle/", StepLocks)
	addLocks(m, id, "wanted/", 300)
	for prefix, n := range map[string]int{"busy/": maxSearched / 2, "wanted/": 300} {
		for i := range n {
			request(m, fmt.Sprint(prefix, i), Acquire{Wait: true})
		}
	}
	for i := range StepLocks {
		request(m, fmt.Sprint("idle/", i), Acquire{Lease: id, Wait: true}) // these delay nobody
	}
	addLocks(m, id, "unwanted/", 4*StepLocks)
	applyAll(m, &RevokeLease{Lease: id})
	var grants []int
	for range 3 {
		m = restored(t, snapshotOf(t, m))
		out := applyAll(m, &FreeLeases{Leases: []LeaseID{id}})
		grants = append(grants, countEvents(out, EventGranted))
		if freed := countEvents(out, EventHoldEnded); freed > StepLocks+1 {
			t.Errorf("a step freed %d locks, want at most %d", freed, StepLocks+1)
		}
	}
	if want := []int{0, 256, 44}; !slices.Equal(grants, want) {
		t.Errorf("grants by step = %v, want %v", grants, want)
	}
}

// TestMembershipEndsBeforeItems uses a worker that is changing its list, whose second membership is among its items.
func TestMembershipEndsBeforeItems(t *testing.T) {
	for name, commands := range map[string][]Command{
		"expiry":          {&ExpireLeases{Leases: []LeaseID{1}, Term: 1}},
		"bulk revocation": {&RevokeLease{Lease: 1, Postpone: true}, &RevokeLease{Lease: 1, Resume: true}},
	} {
		m := New(0)
		id := leaseWithLocks(m, 0)
		var want, got []string
		for _, digest := range []string{"0000000a", "0000000b"} {
			member := "team/outbox/workers/1/1024-" + digest
			request(m, member, Acquire{Lease: id})
			addLocks(m, id, "team/outbox/items/"+digest, 2*StepLocks)
			want = append(want, member)
		}
		for _, e := range applyAll(m, commands...).Events {
			if e.Kind == EventHoldEnded && len(got) < len(want) {
				got = append(got, e.Locks[0].Name)
			}
		}
		if !slices.Equal(got, want) || !m.isFreeing(id) {
			t.Errorf("%s: first holds to end = %v, want %v, with items left", name, got, want)
		}
	}
}
