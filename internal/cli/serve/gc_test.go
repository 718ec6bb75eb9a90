package serve

import "testing"

func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{4 << 20: 1600, 32 << 20: 200, 64 << 20: 100, 1 << 30: 100} {
		if got := gcPercent(live); got != want {
			t.Errorf("%d MiB live: %d %%, want %d %%", live>>20, got, want)
		}
	}
}

func TestWorthReleasing(t *testing.T) {
	for _, c := range []struct {
		live, made, lately uint64 // MiB
		want               bool
	}{
		{5, 3, 0, false},          // an idle server
		{5, 60, 0, true},          // after a burst
		{5, 60, 30, false},        // the burst continues
		{40, 9000, 15, true},      // renewals only
		{400, 60, 1, false},       // a large heap with little garbage
		{400, 200, 1, true},       // after another burst
		{400, 90000, 160, false},  // many renewals
		{400, 90000, 5000, false}, // under load
	} {
		if got := worthReleasing(c.live<<20, c.made<<20, c.lately<<20); got != c.want {
			t.Errorf("%d MiB live, %d allocated, %d of them recently: got %v", c.live, c.made, c.lately, got)
		}
	}
}
