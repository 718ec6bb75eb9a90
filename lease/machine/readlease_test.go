package machine

import (
	"fmt"
	"strings"
	"testing"
)

// TestReadLargeLease checks the lists and counts of a lease whose waits come after many holds, and that
// reading it allocates no more than reading a small one.
func TestReadLargeLease(t *testing.T) {
	var allocations []float64
	for _, holds := range []int{MaxListed + 1, 20_000} {
		m := New(0)
		leaseWithLocks(m, 3)
		id := leaseWithLocks(m, holds)
		for i := 1; i <= 150; i++ {
			applyAll(m, &Acquire{Lease: id, Request: RequestID(holds + i), Names: []string{"1/1", fmt.Sprint("w/", i)}, Mode: Exclusive, Wait: true})
		}
		applyAll(m, &Abandon{Lease: id, Request: RequestID(holds + 1)})
		leaseWithLocks(m, 3)
		view := restored(t, snapshotOf(t, m)).Copy()
		for _, v := range []*View{m.Copy(), view} {
			l, _ := v.Lease(id)
			got := fmt.Sprint(len(l.Holds), l.HoldCount, len(l.Waits), l.WaitCount, l.Waits[0].Names)
			if want := fmt.Sprint(100, holds, 100, 2*149, []string{"1/1", "w/2"}); got != want {
				t.Errorf("listed holds, holds, listed waits, awaited locks, first wait = %s, want %s", got, want)
			}
		}
		readable := func(name string) bool { return strings.HasSuffix(name, "/101") }
		if l, _ := view.LeaseWith(id, readable); l.HoldCount != 1 || l.WaitCount != 1 || len(l.Holds) != 1 || len(l.Waits) != 1 {
			t.Errorf("the readable part = %+v, want one hold and one wait", l)
		}
		allocations = append(allocations, testing.AllocsPerRun(3, func() {
			view.Lease(id)
			view.LeaseWith(id, func(string) bool { return true })
		}))
	}
	if allocations[1] > allocations[0] {
		t.Errorf("allocations for a small and a large lease = %v, want no growth", allocations)
	}
}
