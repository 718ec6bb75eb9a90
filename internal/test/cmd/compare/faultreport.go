package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// faultReport holds the results of the fault comparison.
type faultReport struct {
	About   string     `json:"about"`
	Systems []string   `json:"systems"`
	Rows    []faultRow `json:"rows"`
}

type faultRow struct {
	Title        string    `json:"title"`
	ShowRecovery bool      `json:"show_recovery"`
	Outcomes     []outcome `json:"outcomes"` // by system
}

// outcome is the effect of one fault on one system.
type outcome struct {
	Lost       int           `json:"lost"`
	Elections  int           `json:"elections"`
	LongestGap time.Duration `json:"longest_gap_ns"` // without a grant
	HealthyP50 time.Duration `json:"healthy_p50_ns"`
	P50        time.Duration `json:"p50_ns"`
	Recovery   time.Duration `json:"recovery_ns"` // until the median is below twice HealthyP50
}

// summarize computes the grant figures of a fault from start to end.
func summarize(healthy, all []attempt, start, end time.Time) outcome {
	o := outcome{HealthyP50: medianLatency(healthy, time.Time{}, start), P50: medianLatency(all, start, end), Recovery: never}
	o.LongestGap = longestGap(all, start, end)
	// A system has recovered from the first second whose median is low, if that of the remaining time is too.
	for at := start; at.Before(end); at = at.Add(time.Second) {
		worst := max(medianLatency(all, at, at.Add(time.Second)), medianLatency(all, at, end))
		if worst/2 < o.HealthyP50 {
			o.Recovery = at.Sub(start)
			break
		}
	}
	return o
}

// longestGap returns the longest time without a grant from start to end.
func longestGap(all []attempt, start, end time.Time) (longest time.Duration) {
	grants := []time.Time{start, end}
	for _, a := range all {
		if a.latency != never && a.start.Add(a.latency).After(start) {
			grants = append(grants, a.start.Add(a.latency))
		}
	}
	slices.SortFunc(grants, time.Time.Compare)
	for i := range grants[1:] {
		longest = max(longest, grants[i+1].Sub(grants[i]))
	}
	return longest
}

// medianLatency returns the median of the attempts that started in a period, including those that were not granted.
func medianLatency(attempts []attempt, from, to time.Time) time.Duration {
	var latencies []time.Duration
	for _, a := range attempts {
		if !a.start.Before(from) && a.start.Before(to) {
			latencies = append(latencies, a.latency)
		}
	}
	if len(latencies) == 0 {
		return never
	}
	slices.Sort(latencies)
	return latencies[len(latencies)/2]
}

// format returns an outcome's table cells.
func (r faultRow) format(o outcome) string {
	p50 := formatLatency(o.P50)
	if r.ShowRecovery {
		recovery := "no recovery"
		if o.Recovery != never {
			recovery = fmt.Sprintf("recovered after %.0f s", o.Recovery.Seconds())
		}
		p50 += fmt.Sprintf(" (healthy %s, %s)", formatLatency(o.HealthyP50), recovery)
	}
	return fmt.Sprintf("%d | %s | %d | %s", o.Lost, seconds(o.LongestGap), o.Elections, p50)
}

func formatLatency(d time.Duration) string {
	switch {
	case d == never:
		return "not granted"
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.1f ms", d.Seconds()*1000)
	default:
		return english.Sprintf("%d ms", d.Milliseconds())
	}
}

func (f faultReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| Fault | | Holders lost | Longest time without a grant | Elections | Median grant |\n|---|---|---|---|---|---|\n", f.About)
	for _, r := range f.Rows {
		title := r.Title
		for i, name := range f.Systems {
			fmt.Fprintf(&out, "| %s | %s | %s |\n", title, name, r.format(r.Outcomes[i]))
			title = ""
		}
	}
	return out.String()
}

func (faultReport) figure() figure { return figure{marker: "<!-- made by make compare: faults -->"} }
