package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// blockedGap is the longest time between two grants of a lock that counts as normal operation.
const blockedGap = time.Second

// crashReport holds the results of the crash comparison.
type crashReport struct {
	About string     `json:"about"`
	Rows  []crashRow `json:"rows"`
}

type crashRow struct {
	Title   string      `json:"title"`
	Blocked []crashCell `json:"blocked_ns"` // in the order of crashKinds
}

// crashCell holds the blocked times by round, and then by lock.
type crashCell [][]time.Duration

func newCrashRow(title string, rounds int) crashRow {
	row := crashRow{Title: title}
	for range crashKinds {
		row.Blocked = append(row.Blocked, make(crashCell, rounds))
	}
	return row
}

// blockedTime adds up a lock's gaps between grants that are longer than blockedGap. The first gap starts at the crash.
// A sum is needed because each dead waiter can block the lock again.
func blockedTime(grants []time.Time, crashedAt time.Time) (total time.Duration) {
	previous := crashedAt
	for _, grant := range slices.SortedFunc(slices.Values(grants), time.Time.Compare) {
		if grant.Before(crashedAt) {
			continue
		}
		if gap := grant.Sub(previous); gap > blockedGap {
			total += gap
		}
		previous = grant
	}
	return total
}

func formatBlocked(byLock []time.Duration) string {
	var words []string
	for _, d := range byLock {
		words = append(words, fmt.Sprintf("%.1f", d.Seconds()))
	}
	return strings.Join(words, " ")
}

// String returns two table columns: the time of the worst lock and the number of blocked locks, each as a range over the rounds.
func (c crashCell) String() string {
	var worstSeconds, counts []int
	for _, byLock := range c {
		worst := slices.Max(byLock).Round(time.Second)
		worstSeconds = append(worstSeconds, int(worst.Seconds()))
		count := 0
		for _, d := range byLock {
			if d > 0 {
				count++
			}
		}
		counts = append(counts, count)
	}
	return fmt.Sprintf("%s s | %s", formatRange(worstSeconds), formatRange(counts))
}

func formatRange(values []int) string {
	lowest := slices.Min(values)
	highest := slices.Max(values)
	if lowest == highest {
		return fmt.Sprint(lowest)
	}
	return fmt.Sprintf("%d to %d", lowest, highest)
}

func (r crashReport) table() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s:\n\n| |", r.About)
	for _, kind := range crashKinds {
		fmt.Fprintf(&out, " %s: worst lock | Locks blocked |", kind.title)
	}
	fmt.Fprintf(&out, "\n|---|%s\n", strings.Repeat("---|---|", len(crashKinds)))
	for _, row := range r.Rows {
		fmt.Fprintf(&out, "| %s |", row.Title)
		for _, cell := range row.Blocked {
			fmt.Fprintf(&out, " %s |", cell)
		}
		fmt.Fprintln(&out)
	}
	return out.String()
}

func (crashReport) figure() figure {
	return figure{marker: "<!-- made by make compare: crash -->", inManual: true}
}
