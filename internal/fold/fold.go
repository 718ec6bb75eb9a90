// Package fold groups failed locks by prefix, so that a service's many locks do not bury a job.
//
// It only arranges a list, and never decides whether a failure matters. The console has the same
// rules in fold.js, and both are tested with testdata/cases.json.
package fold

import "strings"

// few is how many names may follow a prefix before it is folded.
const few = 10

// Lock is a failed lock.
type Lock struct{ Name, Principal string }

// Row is one lock, or several locks and their prefix, which may be empty.
type Row struct {
	Prefix string
	Locks  []Lock
}

// Rows puts each lock into one row. The names must be distinct.
func Rows(locks []Lock) []Row { return under("", locks) }

// under folds locks whose names begin with prefix.
func under(prefix string, locks []Lock) []Row {
	if len(locks) == 1 {
		return []Row{{locks[0].Name, locks}}
	}
	var kept, candidates []Row
	branches := 0
	for _, branch := range groupBy(locks, func(l Lock) string { return nextPart(prefix, l) }) {
		part := nextPart(prefix, branch[0])
		rows := under(prefix+part, branch)
		if prefix == "" && !hasDigit(part) { // unrelated services share the empty prefix
			kept = append(kept, rows...)
			continue
		}
		candidates = append(candidates, rows...)
		branches++
	}
	if branches <= few {
		return append(kept, candidates...)
	}
	return append(kept, merge(prefix, candidates)...)
}

// merge makes one row of many. It leaves out a few that differ from the rest, such as another team's job among numbered locks.
func merge(prefix string, rows []Row) []Row {
	type kind struct {
		principal            string
		isNumbered, isFolded bool
	}
	kindOf := func(r Row) kind {
		return kind{r.Locks[0].Principal, hasDigit(nextPart(prefix, r.Locks[0])), len(r.Locks) > 1}
	}
	var rare, common []Row
	for _, alike := range groupBy(rows, kindOf) {
		if len(alike) <= few {
			rare = append(rare, alike...)
		} else {
			common = append(common, alike...)
		}
	}
	if len(rare) > few { // each pod of a service may have its own principal
		rare, common = nil, rows
	}
	merged := Row{Prefix: prefix}
	for _, r := range common {
		merged.Locks = append(merged.Locks, r.Locks...)
	}
	return append(rare, merged)
}

// nextPart returns what follows prefix in a lock's name, through the next separator.
func nextPart(prefix string, l Lock) string {
	rest := l.Name[len(prefix):]
	if i := strings.IndexAny(rest, "/:._-"); i >= 0 {
		return rest[:i+1]
	}
	return rest
}

func hasDigit(s string) bool { return strings.ContainsAny(s, "0123456789") }

// groupBy returns the groups in the order of their first items.
func groupBy[T any, K comparable](items []T, key func(T) K) (groups [][]T) {
	index := make(map[K]int)
	for _, item := range items {
		k := key(item)
		if _, exists := index[k]; !exists {
			index[k], groups = len(groups), append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], item)
	}
	return groups
}
