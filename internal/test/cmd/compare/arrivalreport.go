package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// arrivalReport holds the results of the arrival comparison.
type arrivalReport struct {
	About string       `json:"about"`
	Rows  []arrivalRow `json:"rows"`
}

type arrivalRow struct {
	Title   string          `json:"title"`
	Samples []arrivalSample `json:"samples"` // by round
}

// arrivalSample is one round. The time to acquire counts from the scheduled arrival, so that it includes any backlog in the client.
type arrivalSample struct {
	P50 time.Duration `json:"p50"`
	P99 time.Duration `json:"p99"`

	// These explain a slow round. A stalled disk raises SlowestSync. A stalled client or machine raises MaxLateness
	// and LongestHold, and a client with no free thread only MaxLateness.
	MaxLateness time.Duration `json:"maxLateness"`
	LongestHold time.Duration `json:"longestHold"`
	SlowestSync string        `json:"slowestSync,omitempty"`
}

func summarizeArrivals(served []arrival) (s arrivalSample) {
	var waits []time.Duration
	for _, a := range served {
		waits = append(waits, a.Acquired-a.Due)
		s.MaxLateness = max(s.MaxLateness, a.Started-a.Due)
		s.LongestHold = max(s.LongestHold, a.Finished-a.Acquired)
	}
	slices.Sort(waits)
	s.P50, s.P99 = waits[len(waits)/2], waits[len(waits)*99/100]
	return s
}

func (s arrivalSample) String() string {
	text := fmt.Sprintf("p50 %s, p99 %s, generator up to %s late, longest hold %s",
		millis(s.P50.Microseconds()), millis(s.P99.Microseconds()), millis(s.MaxLateness.Microseconds()), millis(s.LongestHold.Microseconds()))
	if s.SlowestSync != "" {
		text += ", slowest sync " + s.SlowestSync
	}
	return text
}

func (c arrivalReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| Time to acquire | p50 | p99 | p99 of the worst round |\n|---|---|---|---|\n", c.About)
	for _, r := range c.Rows {
		var p50s, p99s []time.Duration
		for _, s := range r.Samples {
			p50s, p99s = append(p50s, s.P50), append(p99s, s.P99)
		}
		fmt.Fprintf(&out, "| %s | %s | %s | %s |\n",
			r.Title, millis(median(p50s).Microseconds()), millis(median(p99s).Microseconds()), millis(slices.Max(p99s).Microseconds()))
	}
	return out.String()
}

func (arrivalReport) figure() figure {
	return figure{marker: "<!-- made by make compare: arrivals -->"}
}
