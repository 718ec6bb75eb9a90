package server

import (
	"slices"
	"testing"
	"time"
)

// TestRecentDurations checks that only the most recent values are kept.
func TestRecentDurations(t *testing.T) {
	l := &recentDurations{}
	if got := l.sorted(); len(got) != 0 {
		t.Errorf("%v", got)
	}
	for i := range 1500 {
		l.add(time.Duration(1500 - i))
	}
	got := l.sorted()
	if len(got) != 1024 || got[0] != 1 || got[1023] != 1024 || !slices.IsSorted(got) {
		t.Errorf("%d from %d to %d", len(got), got[0], got[len(got)-1])
	}
}
