package main

import (
	"fmt"
	"strings"
	"time"
)

// crowdReport holds the results of the crowd comparison.
type crowdReport struct {
	About string     `json:"about"`
	Rows  []crowdRow `json:"rows"`
}

type crowdRow struct {
	System         string       `json:"system"`
	TLS            bool         `json:"tls"`
	BytesPerClient float64      `json:"bytes_per_client"` // resident in the leader
	CPUsPerClient  float64      `json:"cpus_per_client"`  // of all members, without a fault
	Rounds         []crowdRound `json:"rounds"`
}

// crowdRound is the effect of one fault on a crowd.
type crowdRound struct {
	Lost       int           `json:"lost"`
	Elections  int           `json:"elections"`
	LongestGap time.Duration `json:"longest_gap_ns"` // without a grant
	Duration   time.Duration `json:"duration_ns"`    // over which the traffic and the CPU times were measured
	Traffic    Traffic       `json:"traffic"`        // per holder
	HarnessCPU time.Duration `json:"harness_cpu_ns"`
	ServerCPU  time.Duration `json:"server_cpu_ns"`
}

func (r crowdRound) String() string {
	return fmt.Sprintf("%d lost, %s without a grant, %s; per client in %.0f s: %.1f dials, %.1f probes, %.1f other calls, %.1f stream messages; "+
		"CPU: harness %s, servers %s", r.Lost, seconds(r.LongestGap), counted(r.Elections, "election"), r.Duration.Seconds(),
		r.Traffic.Dials, r.Traffic.Probes, r.Traffic.Calls, r.Traffic.Messages, seconds(r.HarnessCPU), seconds(r.ServerCPU))
}

func (r crowdRow) title() string {
	if r.TLS {
		return r.System + ", TLS"
	}
	return r.System + ", plaintext"
}

func (r crowdRow) memory() string { return fmt.Sprintf("%.0f KiB", r.BytesPerClient/1024) }

func (r crowdRow) cpu() string { return fmt.Sprintf("%.0f µs/s", r.CPUsPerClient*1e6) }

// table shows the worst round's time without a grant, and the median round's dials and calls, including probes.
func (c crowdReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| | Holders lost in each round | Longest time without a grant | Dials per client | Calls per client "+
		"| Leader memory per client | Server CPU per client |\n|---|---|---|---|---|---|---|\n", c.About)
	for _, r := range c.Rows {
		var lost []string
		var gap time.Duration
		var dials, calls []float64
		for _, round := range r.Rounds {
			lost = append(lost, english.Sprintf("%d", round.Lost))
			gap = max(gap, round.LongestGap)
			dials, calls = append(dials, round.Traffic.Dials), append(calls, round.Traffic.Probes+round.Traffic.Calls)
		}
		fmt.Fprintf(&out, "| %s | %s | %s | %.1f | %.1f | %s | %s |\n",
			r.title(), strings.Join(lost, " / "), seconds(gap), median(dials), median(calls), r.memory(), r.cpu())
	}
	return out.String()
}

func (crowdReport) figure() figure { return figure{marker: "<!-- made by make compare: crowd -->"} }
