package main

import (
	"reflect"
	"slices"
	"testing"
)

func TestCheck(t *testing.T) {
	first := hold{Client: 3, Requested: 5, Acquired: 10, Finished: 20, Added: "a"}
	next := hold{Client: 4, Acquired: 20, Finished: 30, Added: "b"}
	during := hold{Client: 4, Acquired: 14, Finished: 16, Added: "b"}
	rejected := hold{Client: 4, Acquired: 20, Finished: 30, Rejected: true}
	both := []string{"a", "b"}
	type hits = map[faultKind]int
	for _, c := range []struct {
		name       string
		second     hold
		injections []injection
		final      []string
		want       result
	}{
		{"correct", next, nil, both, result{Acknowledged: 2, Hits: hits{}}},
		{"lost update", next, nil, []string{"a"}, result{Acknowledged: 2, Lost: 1, Hits: hits{}}},
		{"rejected write", rejected, nil, []string{"a"}, result{Acknowledged: 1, Rejected: 1, Hits: hits{}}},
		{"two holders", during, nil, both, result{Acknowledged: 2, Overlaps: 1, UnpausedOverlaps: 1, Hits: hits{}}},
		{"two holders after a pause", during, []injection{{pauseHolder, 12, 18, []int{3}}}, both,
			result{Acknowledged: 2, Overlaps: 1, Hits: hits{pauseHolder: 1}}},
		{"two holders after another client's pause", during, []injection{{pauseHolder, 12, 18, []int{5}}}, both,
			result{Acknowledged: 2, Overlaps: 1, UnpausedOverlaps: 1, Hits: hits{pauseHolder: 0}}},
		{"two holders after a partition", during, []injection{{isolateHolder, 12, 18, []int{3}}}, both,
			result{Acknowledged: 2, Overlaps: 1, UnpausedOverlaps: 1, Hits: hits{isolateHolder: 1}}},
		{"leader killed during and after the holds", next, []injection{{killLeader, 12, 18, nil}, {killLeader, 40, 50, nil}}, both,
			result{Acknowledged: 2, Hits: hits{killLeader: 1}}},
	} {
		c.want.Holds = 2
		got := check([]hold{c.second, first}, c.injections, c.final)
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: check = %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestViolation(t *testing.T) {
	hit := map[faultKind]int{pauseHolder: 1}
	for _, c := range []struct {
		result result
		want   bool
	}{
		{result{System: "distlock", Workload: plainSet, Lost: 1, Overlaps: 1, Hits: hit}, false},
		{result{System: "distlock", Workload: guardedSet, Lost: 1, Hits: hit}, true},
		{result{System: "distlock", Workload: mutexOnly, UnpausedOverlaps: 1, Hits: hit}, true},
		{result{System: "etcd", Workload: mutexOnly, UnpausedOverlaps: 1, Hits: hit}, false},
		{result{System: "etcd", Workload: guardedSet}, true},
	} {
		err := c.result.violation()
		if (err != nil) != c.want {
			t.Errorf("violation of %+v = %v, want an error: %t", c.result, err, c.want)
		}
	}
}

func TestScheduleDependsOnlyOnSeed(t *testing.T) {
	if !slices.Equal(schedule(1, 3, faultKinds), schedule(1, 3, faultKinds)) {
		t.Error("one seed gave two schedules")
	}
	if slices.Equal(schedule(1, 3, faultKinds), schedule(2, 3, faultKinds)) {
		t.Error("two seeds gave the same schedule")
	}
}
