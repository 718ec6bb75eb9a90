package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock/client"
)

var (
	periodColumns  = []column{{"START", 0}, {"END", 0}, {"TOKEN", 0}, {"MODE", 0}, {"OWNER", 8}, {"PRINCIPAL", 9}, {"HELD", 0}, {"OUTCOME", 14}, {"WAITED", 8}}
	instantColumns = []column{{"NAME", 12}, {"STATE", 0}, {"TOKEN", 0}, {"MODE", 0}, {"SINCE", 0}, {"OWNER", 8}, {"PRINCIPAL", 9}}
)

// showPeriod prints one table per day, which leaves room for the other columns.
func (r historyResult) showPeriod(w io.Writer, name string, now time.Time) {
	start := func(e client.HistoryEntry) time.Time { return cmp.Or(e.GrantedAt, e.QueuedAt).Local() }
	entries := slices.SortedStableFunc(slices.Values(r.Entries), func(a, b client.HistoryEntry) int { return start(a).Compare(start(b)) })
	warnings := r.warnings()
	if len(entries) == 0 {
		fmt.Fprintf(w, "no holds or waits recorded for %s\n", printable(name))
	}
	var rows [][]string
	for i, e := range entries {
		rows = append(rows, []string{
			start(e).Format(time.TimeOnly), endCell(e), tokenCell(e), modeCell(e), orDash(e.Owner), visiblePrincipal(e.Principal),
			heldCell(e, now), outcomeCell(e), waitedCell(e, now),
		})
		if date := start(e).Format(time.DateOnly); i == len(entries)-1 || date != start(entries[i+1]).Format(time.DateOnly) {
			writeSection(w, printable(name)+" on "+date, len(warnings) > 0, periodColumns, rows)
			rows = nil
		}
	}
	if !r.sinceTooEarly {
		fmt.Fprintf(w, "the history of %s starts at %s\n", printable(r.NodeID), localTime(r.Since))
	}
	writeWarnings(w, warnings)
}

// showInstant prints each lock's holders and then its waiters. Counted entries become warnings,
// because they do not say who held the lock.
func (r historyResult) showInstant(w io.Writer, at time.Time) {
	var rows [][]string
	var warnings []string
	for _, e := range r.Entries {
		state, token, since := "waits", "-", e.QueuedAt
		switch {
		case e.Counted > 0:
			warnings = append(warnings, fmt.Sprintf("%s may have had an unlisted holder (%s)", printable(e.Name), countedHolds(e.Counted)))
			continue
		case e.Token != 0 && !e.GrantedAt.After(at):
			state, token, since = "holds", e.Token.String(), e.GrantedAt
		}
		rows = append(rows, []string{e.Name, state, token, modeCell(e), localTime(since), orDash(e.Owner), visiblePrincipal(e.Principal)})
	}
	slices.SortStableFunc(rows, func(a, b []string) int { return slices.Compare(a[:2], b[:2]) }) // by name and state
	warnings = append(warnings, r.warnings()...)
	if len(rows) == 0 {
		fmt.Fprintf(w, "no holders or waiters recorded at %s\n", localTime(at))
	} else {
		writeSection(w, "locks at "+localTime(at), len(warnings) > 0, instantColumns, rows)
	}
	writeWarnings(w, warnings)
}

// writeSection writes a title and a table, without the columns that are empty in all rows.
func writeSection(w io.Writer, title string, incomplete bool, columns []column, rows [][]string) {
	if incomplete {
		title += " (INCOMPLETE: see the warnings below)"
	}
	fmt.Fprintln(w, title)
	columns = slices.Clone(columns)
	for i := range columns {
		if !slices.ContainsFunc(rows, func(row []string) bool { return row[i] != "" }) {
			columns[i].minWidth = optional
			continue
		}
		for _, row := range rows {
			row[i] = orDash(row[i])
		}
	}
	writeTable(w, columns, rows)
}

func writeWarnings(w io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(w, "WARNING:", text)
	}
}

// warnings lists the reasons why entries may be missing.
func (r historyResult) warnings() (list []string) {
	node := printable(r.NodeID)
	if r.sinceTooEarly {
		list = append(list, fmt.Sprintf("the history of %s starts at %s, after --since; earlier holds are missing", node, localTime(r.Since)))
	}
	for _, g := range r.Gaps {
		period := fmt.Sprintf("from %s to %s", localTime(g.Since), localTime(g.Until))
		switch {
		case g.Counted > 0:
			list = append(list, fmt.Sprintf("%s counted %s without their lock names %s", node, pluralize(int(g.Counted), "short hold"), period))
		case g.Until.IsZero():
			list = append(list, fmt.Sprintf("%s has not been recording since %s; later holds are missing", node, localTime(g.Since)))
		default:
			list = append(list, fmt.Sprintf("%s has a gap %s; holds in it may be missing", node, period))
		}
	}
	if !r.NextSince.IsZero() {
		list = append(list, r.cutWarning())
	}
	return list
}

func (r historyResult) cutWarning() string {
	return fmt.Sprintf("the list was cut after entry %d; to see the rest, raise --limit or use --since %s", len(r.Entries), r.NextSince.UTC().Format(time.RFC3339Nano))
}

func countedHolds(n uint64) string { return pluralize(int(n), "short hold") + ", counted" }

func endCell(e client.HistoryEntry) string {
	if e.EndedAt.IsZero() || e.EndUnknown {
		return "-"
	}
	return e.EndedAt.Local().Format(time.TimeOnly)
}

func tokenCell(e client.HistoryEntry) string {
	if e.Token == 0 {
		return "-"
	}
	return e.Token.String()
}

func modeCell(e client.HistoryEntry) string {
	if e.Shared {
		return "shared"
	}
	return ""
}

// elapsed formats the time from start to the entry's end, or to now if it has not ended.
func elapsed(e client.HistoryEntry, start, now time.Time) string {
	text := formatDuration(cmp.Or(e.EndedAt, now).Sub(start))
	if e.EndUnknown {
		return ">" + text
	}
	return text
}

func heldCell(e client.HistoryEntry, now time.Time) string {
	if e.Token == 0 {
		return "-"
	}
	return elapsed(e, e.GrantedAt, now)
}

func outcomeCell(e client.HistoryEntry) string {
	switch {
	case e.Counted > 0:
		return countedHolds(e.Counted)
	case e.EndUnknown:
		return "end unknown (gap)"
	case e.EndedAt.IsZero() && e.Token == 0:
		return "still waits"
	case e.EndedAt.IsZero():
		return "still holds"
	case e.Token == 0 && e.Cause == client.CauseReleased:
		return "gave up"
	}
	text := string(e.Cause)
	switch principal := visiblePrincipal(e.ByPrincipal); {
	case e.By != "" && principal != "":
		text += " by " + e.By + " (" + principal + ")"
	case e.By != "" || principal != "" && principal != e.Principal:
		text += " by " + cmp.Or(e.By, principal)
	}
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	if e.Token == 0 {
		text += " while waiting"
	}
	return text
}

func waitedCell(e client.HistoryEntry, now time.Time) string {
	if e.QueuedAt.IsZero() {
		return ""
	}
	text := formatDuration(e.Waited)
	if e.Token == 0 {
		text = elapsed(e, e.QueuedAt, now)
	}
	var holders []string
	for _, h := range e.WaitedFor {
		holders = append(holders, cmp.Or(h.Owner, "token "+h.Token.String()))
	}
	if len(holders) > 0 {
		text += " for " + strings.Join(slices.Compact(holders), ", ")
	}
	if e.HandedOverBy != 0 {
		text += " (handed over)"
	}
	return text
}

// describeHistory summarizes the responding member's history for `cluster status`.
func describeHistory(s client.Status) string {
	h, node := s.History, printable(s.NodeID)
	if h == nil {
		return node + " keeps no history"
	}
	text := fmt.Sprintf("history of %s: since %s, %.2f MiB, %s", node, localTime(h.Since), float64(h.Bytes)/(1<<20), pluralize(h.Gaps, "gap"))
	if h.Since.IsZero() {
		text = fmt.Sprintf("history of %s: its file is not open", node)
	}
	if !h.Recording {
		text += "; NOT RECORDING"
	}
	return text
}
