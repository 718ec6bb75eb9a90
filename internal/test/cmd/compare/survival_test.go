package main

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestPlanStrikesJustBeforeRenewals(t *testing.T) {
	for _, s := range []scenario{{}, {lateRenewal: true}} {
		holders := trial{scenario: s, ttls: survivalTTLs}.plan()
		if len(holders) != 18 {
			t.Errorf("planned %d holders, want 6 for each of 3 TTLs", len(holders))
		}
		dueIn := map[time.Duration]int{}
		for i, h := range holders {
			interval := h.ttl / 3
			dueIn[interval-h.age%interval]++
			if s.lateRenewal && h.age < interval {
				t.Errorf("holder %+v has no renewal to delay", h)
			}
			if i > 0 && h.age > holders[i-1].age {
				t.Errorf("holder %+v comes after a younger one", h)
			}
		}
		want := map[time.Duration]int{strikeLead: 18}
		for _, ttl := range survivalTTLs {
			shifted, due := 1, strikeLead+ttl/24 // for a client that renews early
			if s.lateRenewal {
				shifted, due = 3, strikeLead+ttl/3-ttl/12 // for one that repeats the late renewal
			}
			want[strikeLead] -= shifted
			want[due] = shifted
		}
		if !maps.Equal(dueIn, want) {
			t.Errorf("holders by the time from the fault to their renewal = %v, want %v", dueIn, want)
		}
	}
}

func TestTrialsFillEachCellOnce(t *testing.T) {
	o := &options{builds: []build{{}}, kinds: holderKinds, ttls: survivalTTLs, holders: 100, ttl: time.Minute}
	for _, s := range scenarios {
		holders, want := 0, 5*18
		if s.crowd {
			want = 4 * 100
		}
		for _, trial := range s.trials(o, "") {
			holders += len(trial.kinds) * len(trial.plan())
		}
		if holders != want {
			t.Errorf("%s has %d holders, want %d", s.id, holders, want)
		}
	}
}

func TestMargin(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		left []time.Duration // sampled every 100 ms, and answered 10 ms later
		want time.Duration
		lost bool
	}{
		"renewed between samples": {[]time.Duration{900 * ms, 800 * ms, 2500 * ms, 2400 * ms}, 690 * ms, false},
		"barely renewed":          {[]time.Duration{50 * ms, 2500 * ms}, 0, false},
		"lost":                    {[]time.Duration{900 * ms, 0}, 0, true},
		"lost before the fault":   {[]time.Duration{0}, 0, true},
		"run renewed too late":    {[]time.Duration{50 * ms, 0, 2500 * ms}, 0, true},
	} {
		var m margin
		for i, left := range c.left {
			asked := time.Unix(1, 0).Add(time.Duration(i) * 100 * ms)
			m.sample(left, asked, asked.Add(10*ms))
		}
		if m.least != c.want || m.lost != c.lost {
			t.Errorf("%s: margin = %v, lost = %t, want %v, %t", name, m.least, m.lost, c.want, c.lost)
		}
	}
}

func TestPublishSurvival(t *testing.T) {
	const ms = time.Millisecond
	holders := []plannedHolder{{ttl: 10 * time.Second}, {ttl: 5 * time.Second}, {ttl: 3 * time.Second}}
	r := survivalReport{Kinds: []string{"Go", "Java", runKind}, Rows: []survivalRow{
		{Title: "Flood", Cells: slices.Concat(
			summarizeMargins("Go", holders, []margin{{least: 3990 * ms}, {least: 1500 * ms}, {least: 600 * ms}}),
			summarizeMargins("Java", holders, []margin{{least: 3000 * ms}, {least: 500 * ms}, {least: 499 * ms}}),
			summarizeMargins(runKind, holders, []margin{{lost: true}, {least: 900 * ms}, {least: 700 * ms}}),
			summarizeMargins(runKind, holders, []margin{{least: 2000 * ms}, {least: 800 * ms}, {least: 900 * ms}}))},
		{Title: "Stampede", Crowd: true, Cells: []survivalCell{{Kind: "Java", TTL: 10 * time.Second, Holders: 3000, Lost: 1200}}},
	}}
	dir := t.TempDir()
	for _, c := range []struct {
		report     report
		page, want string
	}{
		{r, "dev/benchmarks.md", "| Fault | TTL | Go | Java | run |\n|---|---|---|---|---|\n" +
			"| Flood | 3 s | 0.6 s | 0.4 s | 0.7 s |\n|  | 5 s | 1.5 s | 0.5 s | 0.8 s |\n|  | 10 s | 3.9 s | 3.0 s | **1 of 2 lost** |\n" +
			"| Stampede | 10 s |  | **1,200 of 3,000 lost** |  |\n"},
		{ttlAdvice(r), "dev/benchmarks.md", "|---|\n| Flood | 5 s | more than 10 s |\n\n"},
	} {
		original, err := os.ReadFile(filepath.Join("../../../../docs", c.page))
		err = errors.Join(err, os.MkdirAll(filepath.Join(dir, "dev"), 0o700), os.WriteFile(filepath.Join(dir, c.page), original, 0o600))
		if err := errors.Join(err, publish(c.report, dir)); err != nil {
			t.Fatal(err)
		}
		if text, err := os.ReadFile(filepath.Join(dir, c.page)); !strings.Contains(string(text), c.want) {
			t.Errorf("%s lacks\n%s\ntable:\n%s\nerror = %v", c.page, c.want, c.report.table(), err)
		}
	}
}

func TestProgramGroup(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\nread verb client lock millis; echo; read verb; echo $millis 0; read verb; echo refused >&2\n"
	if err := os.WriteFile(filepath.Join(dir, "holder"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	group, err := startHolderGroup(t.Context(), dir, "Go")
	if err != nil {
		t.Fatal(err)
	}
	defer group.kill()
	if err := group.acquire("client", "lock", 3*time.Second); err != nil {
		t.Fatal(err)
	}
	if left, err := group.remaining(); err != nil || !slices.Equal(left, []time.Duration{3 * time.Second, 0}) {
		t.Errorf("remaining = %v, %v, want 3s and 0s", left, err)
	}
	if _, err := group.remaining(); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("error after the program ended = %v, want its output", err)
	}
}
