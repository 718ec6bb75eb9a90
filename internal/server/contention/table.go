package contention

import (
	"cmp"
	"slices"
	"strings"
)

const (
	// pathSeparators always end a row's name, as in "orders/" and "order:".
	pathSeparators = "/:"
	// allSeparators also end the name of a family, such as "order-". Ordinary names contain these
	// characters too, so a family becomes one row only if more than maxUnfolded of its rows are single locks.
	allSeparators = pathSeparators + "._-"
	maxUnfolded   = 10
)

// table sums locks into rows, and keeps the first rows. The locks must arrive in the order of their names.
type table struct {
	prefix string
	limit  int

	row, family, total tally
	sumsFamily         bool // the family can have more than one row
	familyRows         ranking
	familyLocks        int // how many of the family's rows are single locks
	rows               ranking
}

// ranking keeps the first of the rows that it has counted.
type ranking struct {
	first []*Row
	count int
}

func compareRows(a, b *Row) int {
	return cmp.Or(
		cmp.Compare(b.Waited, a.Waited), cmp.Compare(b.Waits, a.Waits), cmp.Compare(b.OlderWaits, a.OlderWaits),
		cmp.Compare(b.Holds, a.Holds), cmp.Compare(a.Name, b.Name),
	)
}

func (r *ranking) admits(row *Row, limit int) bool {
	return len(r.first) < limit || compareRows(row, r.first[limit-1]) < 0
}

func (r *ranking) insert(row *Row, limit int) {
	i, _ := slices.BinarySearchFunc(r.first, row, compareRows)
	r.first = slices.Insert(r.first, i, row)
	r.first = r.first[:min(len(r.first), limit)]
}

func newTable(prefix string, limit int) *table {
	t := &table{prefix: prefix, limit: limit}
	t.total.reset(prefix, true)
	return t
}

// nextPart cuts a name after the next separator that follows the prefix and some text.
func (t *table) nextPart(name, separators string) (part string, isPrefix bool) {
	rest := strings.TrimLeft(strings.TrimPrefix(name, t.prefix), pathSeparators)
	if i := strings.IndexAny(rest, separators); i >= 0 {
		return name[:len(name)-len(rest)+i+1], true
	}
	return name, false
}

// moveTo makes the following calls count toward a lock's row.
func (t *table) moveTo(lock string) {
	name, isPrefix := t.nextPart(lock, pathSeparators)
	if name == t.row.Name {
		return
	}
	t.endRow()
	t.row.reset(name, isPrefix)
	if family, hasSeparator := t.nextPart(lock, allSeparators); family != t.family.Name {
		t.endFamily(true)
		t.family.reset(family, true)
		isPathRow := isPrefix && family == name
		t.sumsFamily = hasSeparator && !isPathRow
	}
}

func (t *table) addHold(token uint64) {
	t.row.addHold(token)
	t.total.addHold(token)
	if t.sumsFamily {
		t.family.addHold(token)
	}
}

func (t *table) addLock(lock *tally) {
	t.row.addLock(lock)
	t.total.addLock(lock)
	if t.sumsFamily {
		t.family.addLock(lock)
	}
}

func (t *table) endRow() {
	if t.row.isEmpty() {
		return
	}
	t.familyRows.count++
	if !t.row.IsPrefix {
		t.familyLocks++
	}
	if t.rows.admits(&t.row.Row, t.limit) && t.familyRows.admits(&t.row.Row, t.limit) {
		t.familyRows.insert(t.row.result(), t.limit)
	}
}

func (t *table) endFamily(mayFold bool) {
	if mayFold && t.familyLocks > maxUnfolded {
		t.familyRows = ranking{first: []*Row{t.family.result()}, count: 1}
	}
	for _, row := range t.familyRows.first {
		t.rows.insert(row, t.limit)
	}
	t.rows.count += t.familyRows.count
	t.familyRows, t.familyLocks = ranking{}, 0
}

func (t *table) finish() *Profile {
	t.endRow()
	// A single row would only repeat the one that the caller has drilled into.
	isOnlyFamily := t.prefix != "" && t.rows.count == 0
	t.endFamily(!isOnlyFamily)
	p := &Profile{RowCount: t.rows.count, Total: *t.total.result()}
	for _, row := range t.rows.first {
		p.Rows = append(p.Rows, *row)
	}
	return p
}
