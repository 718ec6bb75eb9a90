package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestArrivalSchedule(t *testing.T) {
	schedule := scheduleArrivals(1, time.Minute)
	if !slices.Equal(schedule, scheduleArrivals(1, time.Minute)) {
		t.Error("one seed gave two schedules")
	}
	locks, longGaps := map[int]bool{}, 0
	for i, a := range schedule[1:] {
		locks[a.Lock] = true
		if a.Due-schedule[i].Due > arrivalGap {
			longGaps++
		}
	}
	if rate := len(schedule) / 60; rate < 195 || rate > 205 || len(locks) != 20 {
		t.Errorf("%d requests a second for %d locks, want about 200 for 20", rate, len(locks))
	}
	if percent := 100 * longGaps / len(schedule); percent < 35 || percent > 38 {
		t.Errorf("%d%% of the gaps exceed the mean, want about 1/e", percent)
	}
}

func TestArrivalTimesIncludeLateness(t *testing.T) {
	var served []arrival
	for wait := time.Duration(199); wait >= 0; wait-- {
		served = append(served, arrival{Due: 1000, Started: 1000 + wait/2, Acquired: 1000 + wait, Finished: 1010 + wait})
	}
	want := arrivalSample{P50: 100, P99: 198, MaxLateness: 99, LongestHold: 10}
	if got := summarizeArrivals(served); got != want {
		t.Errorf("sample = %#v, want %#v", got, want)
	}
}

func TestArrivalTableShowsTheWorstRound(t *testing.T) {
	const ms = time.Millisecond
	samples := []arrivalSample{{P50: 9 * ms, P99: 20 * ms}, {P50: ms, P99: 300 * ms}, {P50: 2 * ms, P99: 10 * ms}}
	r := arrivalReport{Rows: []arrivalRow{{"distlock", samples}}}
	if want := "| distlock | 2.00 ms | 20.00 ms | 300.00 ms |\n"; !strings.HasSuffix(r.table(), want) {
		t.Errorf("table = %q, want the row %q", r.table(), want)
	}
}

func TestArrivalsMustExcludeEachOther(t *testing.T) {
	d, err := startDriver("redis", []string{"cat"})
	if err != nil {
		t.Fatal(err)
	}
	defer d.kill()
	served := []arrival{{Lock: 1, Acquired: 20, Finished: 30}, {Lock: 2, Acquired: 12, Finished: 15}, {Lock: 1, Acquired: 10, Finished: 20}}
	if _, err := d.replay(t.Context(), served); err != nil {
		t.Errorf("error for consecutive holds = %v, want none", err)
	}
	served[0].Acquired--
	if _, err := d.replay(t.Context(), served); err == nil || !strings.Contains(err.Error(), "lock 1 had two holders") {
		t.Errorf("error for overlapping holds = %v, want two holders of lock 1", err)
	}
}

func TestSlowestSyncIgnoresEarlierRounds(t *testing.T) {
	histogram := func(counts ...int) syncHistogram {
		var metrics strings.Builder
		for i, bound := range []string{"1e-03", "0.002", "+Inf"} {
			fmt.Fprintf(&metrics, "distlock_fsync_seconds_bucket{le=%q} %d\n", bound, counts[i])
		}
		h, err := parseSyncHistogram(metrics.String())
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	for want, after := range map[string]syncHistogram{"": histogram(1, 1, 2), "1.0 to 2.0 ms": histogram(5, 6, 7), "2.0 to +Inf ms": histogram(5, 5, 7)} {
		if got := after.slowestSince(histogram(1, 1, 2)); got != want {
			t.Errorf("slowest sync = %q, want %q", got, want)
		}
	}
}
