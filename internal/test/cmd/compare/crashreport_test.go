package main

import (
	"testing"
	"time"
)

func TestBlockedTime(t *testing.T) {
	crashedAt := time.Now()
	for _, c := range []struct {
		name     string
		grantsMs []time.Duration // since the crash
		want     time.Duration
	}{
		{"steady grants", []time.Duration{-20, 10, 1010, 1500}, 0},
		{"dead holder", []time.Duration{-400, 5000, 5010}, 5 * time.Second},
		{"two dead waiters", []time.Duration{100, 5100, 5200, 8200}, 8 * time.Second},
		{"gap before the crash", []time.Duration{-9000, -100, 100}, 0},
		{"grants of two instances", []time.Duration{800, 2400, 1600, 3200}, 0},
	} {
		var grants []time.Time
		for _, ms := range c.grantsMs {
			grants = append(grants, crashedAt.Add(ms*time.Millisecond))
		}
		if got := blockedTime(grants, crashedAt); got != c.want {
			t.Errorf("%s: blockedTime = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestCrashTableShowsRangesOverRounds(t *testing.T) {
	const ms = time.Millisecond
	r := crashReport{About: "a test", Rows: []crashRow{{Title: "Redis", Blocked: []crashCell{
		{{0, 0, 0}, {4900 * ms, 0, 29600 * ms}},
		{{5400 * ms, 0, 0}, {0, 4600 * ms, 0}},
	}}}}
	want := "a test:\n\n| | Killed: worst lock | Locks blocked | Silent: worst lock | Locks blocked |\n|---|---|---|---|---|\n" +
		"| Redis | 0 to 30 s | 0 to 2 | 5 s | 1 |\n"
	if got := r.table(); got != want {
		t.Errorf("table =\n%s\nwant\n%s", got, want)
	}
}
