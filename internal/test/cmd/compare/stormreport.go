package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// stormReport holds the results of the storm comparison.
type stormReport struct {
	About   string     `json:"about"`
	Systems []string   `json:"systems"`
	Rows    []stormRow `json:"rows"`
}

type stormRow struct {
	Title  string         `json:"title"`
	Rounds [][]stormRound `json:"rounds"` // by system
}

// stormRound is the effect of one storm on one system.
type stormRound struct {
	Holders int     `json:"holders"` // including the new clients that got their lock
	Lost    int     `json:"lost"`
	Dials   float64 `json:"dials"`   // per client
	IsDown  bool    `json:"is_down"` // a minute after a restart

	// For a cold start.
	Newcomers int           `json:"newcomers"`
	Joined    int           `json:"joined"`
	Took      time.Duration `json:"took_ns"`   // until the last join
	Needed    time.Duration `json:"needed_ns"` // the servers' CPU time if each client joined alone
	Elections int           `json:"elections"`
}

func (r stormRound) String() string {
	text := "none lost"
	if r.Lost > 0 {
		text = english.Sprintf("%d of %d lost", r.Lost, r.Holders)
	}
	if r.IsDown {
		text += "; still down after a minute"
	}
	if r.Elections > 0 {
		text += "; " + counted(r.Elections, "election")
	}
	switch {
	case r.Joined < r.Newcomers:
		text += english.Sprintf("; %d joined in %.0f s", r.Joined, stormWatch.Seconds())
	case r.Newcomers > 0:
		text += fmt.Sprintf("; all joined in %.1f s, where the CPU needs %.1f s", r.Took.Seconds(), r.Needed.Seconds())
	}
	return text
}

// worstStormRound ranks by lost holders, then by elections, then by the clients that did not join, and then by time.
func worstStormRound(rounds []stormRound) stormRound {
	return slices.MaxFunc(rounds, func(a, b stormRound) int {
		return cmp.Or(cmp.Compare(a.Lost, b.Lost), cmp.Compare(a.Elections, b.Elections), cmp.Compare(b.Joined, a.Joined), cmp.Compare(a.Took, b.Took))
	})
}

func (s stormReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| | %s |\n|---|%s\n", s.About, strings.Join(s.Systems, " | "), strings.Repeat("---|", len(s.Systems)))
	for _, row := range s.Rows {
		fmt.Fprintf(&out, "| %s |", row.Title)
		for _, rounds := range row.Rounds {
			fmt.Fprintf(&out, " %s |", worstStormRound(rounds))
		}
		out.WriteString("\n")
	}
	return out.String()
}

func (stormReport) figure() figure { return figure{marker: "<!-- made by make compare: storm -->"} }
