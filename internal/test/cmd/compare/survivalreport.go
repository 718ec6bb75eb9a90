package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// safeMargin is the margin that a TTL needs before the manual recommends it.
const safeMargin = 500 * time.Millisecond

// margin is a lower bound for the time that a holder had left at its worst moment.
type margin struct {
	least    time.Duration
	lost     bool
	deadline time.Time // the earliest that the last sample allows
}

// sample records the time that a holder had left at some moment between asked and answered.
func (m *margin) sample(left time.Duration, asked, answered time.Time) {
	if m.deadline.IsZero() {
		m.least = left
	} else { // a renewal may have succeeded only just now
		m.least = max(0, min(m.least, left, m.deadline.Sub(answered)))
	}
	m.lost = m.lost || left <= 0
	m.deadline = asked.Add(left)
}

// survivalReport holds the results of the survival comparison.
type survivalReport struct {
	About string        `json:"about"`
	Kinds []string      `json:"kinds"`
	Rows  []survivalRow `json:"rows"`
}

type survivalRow struct {
	Title  string         `json:"title"`
	Crowd  bool           `json:"crowd"`
	Chance bool           `json:"chance"` // the result depends on chance, so one run is no advice
	Cells  []survivalCell `json:"cells"`  // one for each run, kind and TTL
}

// survivalCell is the fate of the holders with the same kind and TTL.
type survivalCell struct {
	Kind    string        `json:"kind"`
	TTL     time.Duration `json:"ttl_ns"`
	Holders int           `json:"holders"`
	Lost    int           `json:"lost"`
	Margin  time.Duration `json:"margin_ns"` // the smallest
}

func (c *survivalCell) add(other survivalCell) {
	if c.Holders == 0 {
		*c = other
		return
	}
	c.Holders, c.Lost, c.Margin = c.Holders+other.Holders, c.Lost+other.Lost, min(c.Margin, other.Margin)
}

// summarizeMargins returns a cell for each TTL.
func summarizeMargins(kind string, holders []plannedHolder, margins []margin) (cells []survivalCell) {
	var each survivalRow
	for i, m := range margins {
		c := survivalCell{Kind: kind, TTL: holders[i].ttl, Holders: 1, Margin: m.least}
		if m.lost {
			c.Lost = 1
		}
		each.Cells = append(each.Cells, c)
	}
	for _, ttl := range each.ttls() {
		cells = append(cells, each.total(ttl, kind))
	}
	return cells
}

func (c survivalCell) String() string {
	switch {
	case c.Holders == 0:
		return ""
	case c.Lost > 0:
		return english.Sprintf("**%d of %d lost**", c.Lost, c.Holders)
	default:
		return fmt.Sprintf("%.1f s", c.Margin.Truncate(100*time.Millisecond).Seconds())
	}
}

// ttls returns the row's TTLs, shortest first.
func (r survivalRow) ttls() (list []time.Duration) {
	for _, c := range r.Cells {
		list = append(list, c.TTL)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// total combines the cells of a TTL and some kinds.
func (r survivalRow) total(ttl time.Duration, kinds ...string) (sum survivalCell) {
	for _, c := range r.Cells {
		if c.TTL == ttl && slices.Contains(kinds, c.Kind) {
			sum.add(c)
		}
	}
	return sum
}

func (r survivalRow) lines(kinds []string) string {
	var out strings.Builder
	title := r.Title
	for _, ttl := range r.ttls() {
		fmt.Fprintf(&out, "| %s | %g s |", title, ttl.Seconds())
		for _, kind := range kinds {
			fmt.Fprintf(&out, " %v |", r.total(ttl, kind))
		}
		out.WriteString("\n")
		title = ""
	}
	return out.String()
}

func (s survivalReport) table() string {
	table := fmt.Sprintf("%s:\n\n| Fault | TTL | %s |\n|---|---|%s\n", s.About, strings.Join(s.Kinds, " | "), strings.Repeat("---|", len(s.Kinds)))
	for _, r := range s.Rows {
		table += r.lines(s.Kinds)
	}
	return table
}

func (survivalReport) figure() figure {
	return figure{marker: "<!-- made by make compare: survival -->"}
}

// shortestSafeTTL returns the shortest TTL from which on all holders of these kinds had the safeMargin.
func (r survivalRow) shortestSafeTTL(kinds ...string) string {
	ttls := r.ttls()
	advice := fmt.Sprintf("more than %g s", slices.Max(ttls).Seconds())
	for _, ttl := range slices.Backward(ttls) {
		if c := r.total(ttl, kinds...); c.Lost > 0 || c.Margin < safeMargin {
			break
		}
		advice = fmt.Sprintf("%g s", ttl.Seconds())
	}
	return advice
}

// ttlAdvice is the manual's table of TTLs.
type ttlAdvice survivalReport

func (a ttlAdvice) table() string {
	table := "| Fault | A program | `distlock run` |\n|---|---|---|\n"
	for _, r := range a.Rows {
		if !r.Crowd && !r.Chance {
			table += fmt.Sprintf("| %s | %s | %s |\n", r.Title, r.shortestSafeTTL(withoutRun(a.Kinds)...), r.shortestSafeTTL(runKind))
		}
	}
	return table
}

func (ttlAdvice) figure() figure { return figure{marker: "<!-- made by make compare: TTLs -->"} }
