package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/fold"
)

// foldedRows holds the rows that stand for many locks, by the name of their latest lock.
type foldedRows map[string]fold.Row

// foldEntries takes one entry per lock, and keeps the latest of each folded row. It does not fold the prefix that the user has asked for.
func foldEntries(entries []client.HistoryEntry, prefix string) (kept []client.HistoryEntry, folded foldedRows) {
	var locks []fold.Lock
	byName := make(map[string]client.HistoryEntry)
	for _, e := range entries {
		locks, byName[e.Name] = append(locks, fold.Lock{Name: e.Name, Principal: e.Principal}), e
	}
	folded = make(foldedRows)
	isHidden := make(map[string]bool)
	for _, row := range fold.Rows(locks) {
		isRequested := prefix != "" && row.Prefix == prefix
		if len(row.Locks) == 1 || isRequested {
			continue
		}
		latest := slices.MaxFunc(row.Locks, func(a, b fold.Lock) int { return byName[a.Name].EndedAt.Compare(byName[b.Name].EndedAt) })
		folded[latest.Name] = row
		for _, k := range row.Locks {
			isHidden[k.Name] = k != latest
		}
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e client.HistoryEntry) bool { return isHidden[e.Name] }), folded
}

// name returns what a table shows for a lock. cutAt is the first lock that the list omits, or "".
func (f foldedRows) name(lock, cutAt string) string {
	row, isFolded := f[lock]
	switch {
	case !isFolded:
		return lock
	case cutAt != "" && strings.HasPrefix(cutAt, row.Prefix):
		return fmt.Sprintf("%s* (over %d locks)", row.Prefix, len(row.Locks))
	}
	return fmt.Sprintf("%s* (%d locks)", row.Prefix, len(row.Locks))
}

// legend returns the line that explains folded rows, if there are any.
func (f foldedRows) legend() string {
	if len(f) == 0 {
		return ""
	}
	return "a row with * shows the latest of its locks; to list them all, pass its prefix or -o wide\n"
}

// foldingTable prints the result of --last once it is complete, with many finished locks of one prefix in one row.
type foldingTable struct {
	historyTable
	view  periodView
	ended []client.HistoryEntry
}

func (t *foldingTable) add(part historyResult) error {
	for _, e := range part.Entries {
		if e.EndedAt.IsZero() {
			t.pending = append(t.pending, historyRow{HistoryEntry: e})
		} else {
			t.ended = append(t.ended, e)
		}
	}
	return nil
}

func (t *foldingTable) finish(summary historyResult) error {
	t.ended, t.view.folded = foldEntries(t.ended, t.view.name)
	for _, e := range t.ended {
		t.pending = append(t.pending, historyRow{HistoryEntry: e})
	}
	t.view.cutAt = summary.NextName
	t.historyTable.view = t.view
	return t.historyTable.finish(summary)
}
