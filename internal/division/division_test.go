package division

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// randomGroup returns items of which some have one of the members as their owner.
func randomGroup(r *rand.Rand) (list List, owners map[string]uint64, members []uint64) {
	for m := range 1 + r.Uint64N(7) {
		members = append(members, m+1)
	}
	var items []string
	owners = make(map[string]uint64)
	for i := range r.IntN(40) {
		items = append(items, fmt.Sprint("item", i))
		if owner := min(r.Uint64N(uint64(len(members))+1), r.Uint64N(9)); owner != 0 {
			owners[items[i]] = owner
		}
	}
	return NewList(items), owners, members
}

func loadsOf(owners map[string]uint64, members []uint64) []int {
	loads := make([]int, len(members))
	for _, owner := range owners {
		loads[slices.Index(members, owner)]++
	}
	return loads
}

// fewestMoves counts the moves of a greedy method, which is slow but plainly minimal.
func fewestMoves(total int, loads []int) (moves int) {
	for _, load := range loads {
		total -= load
	}
	for ; total > 0 || slices.Max(loads)-slices.Min(loads) > 1; moves++ {
		slices.Sort(loads)
		loads[0]++
		if total > 0 {
			total--
		} else {
			loads[len(loads)-1]--
		}
	}
	return moves
}

func TestPlanIsMinimalEvenAndStable(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		list, owners, members := randomGroup(r)
		plan := Plan(list, owners, members)
		if want := fewestMoves(len(list.Items), loadsOf(owners, members)); len(plan) != want {
			t.Fatalf("Plan(%v, %v) has %d moves, want %d", owners, members, len(plan), want)
		}
		for item, to := range maps.Clone(plan) {
			owners[item] = to
			delete(plan, item)
			if rest := Plan(list, owners, members); !maps.Equal(rest, plan) {
				t.Fatalf("after %s has moved, the plan is %v, want %v", item, rest, plan)
			}
		}
		if loads := loadsOf(owners, members); len(owners) != len(list.Items) || slices.Max(loads)-slices.Min(loads) > 1 {
			t.Fatalf("loads = %v, want %d items in even shares", loads, len(list.Items))
		}
	}
}

func TestViewIgnoresOtherLocks(t *testing.T) {
	v := NewView("g")
	for _, lock := range []string{"g/workers/1", "g/workers/2/0-00000000", "g/sub/workers/1/0-00000000", "g/workers/1/0-0", "g/other"} {
		v.Granted(lock, 1)
	}
	if digests := v.Digests(); len(digests) != 0 || len(v.lines) != 0 {
		t.Errorf("members = %v and lines = %v, want none", digests, v.lines)
	}
}

func TestViewToleratesRepeatedEvents(t *testing.T) {
	v := NewView("g")
	for range 2 { // the listing has reflected these already
		v.Granted("g/items/a", 1)
		v.Queued("g/items/a", 2)
		v.Queued("g/items/a", 3)
		v.Left("g/items/a", 1)
		v.Granted("g/items/a", 2)
	}
	if got := v.lines["a"]; !slices.Equal(got, []uint64{2, 3}) || !v.IsWanted("a", 2) || v.IsWanted("a", 3) || v.IsWanted("a", 1) {
		t.Errorf("line = %v, want lease 2 and then lease 3", got)
	}
}
