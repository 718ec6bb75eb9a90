package contention

import (
	"cmp"
	"maps"
	"slices"
)

const (
	// maxShares limits the holders and the locks that a row names.
	maxShares = 3
	// maxOwners limits the owners that a tally remembers. Beyond it, the tally forgets the half with
	// the least waiting, so a holder's share can be slightly too low.
	maxOwners = 4096
)

// tally is a Row that is still being summed.
type tally struct {
	Row
	owners map[string]float64
	tokens bitSet // makes a hold of several locks count once
}

func (t *tally) reset(name string, isPrefix bool) {
	t.Row = Row{Name: name, IsPrefix: isPrefix, Locks: t.Locks[:0]}
	t.owners, t.tokens = emptied(t.owners), emptied(t.tokens)
}

// emptied returns an empty map. It reuses only a small one, because clearing takes as long as the map has ever been.
func emptied[M ~map[K]V, K comparable, V any](m M) M {
	if m == nil || len(m) > 8 {
		return make(M)
	}
	clear(m)
	return m
}

func (t *tally) isEmpty() bool { return t.Waits+t.OlderWaits+t.Holds == 0 }

func (t *tally) addHold(token uint64) {
	if t.IsPrefix {
		if t.tokens.has(token) {
			return
		}
		t.tokens.add(token)
	}
	t.Holds++
}

func (t *tally) charge(owner string, waited float64) {
	if waited <= 0 {
		return
	}
	t.owners[owner] += waited
	if len(t.owners) <= maxOwners {
		return
	}
	median := slices.Sorted(maps.Values(t.owners))[maxOwners/2]
	maps.DeleteFunc(t.owners, func(_ string, waited float64) bool { return waited < median })
	maps.DeleteFunc(t.owners, func(_ string, waited float64) bool { return waited == median && len(t.owners) > maxOwners/2 })
}

func (t *tally) addLock(lock *tally) {
	t.Waits += lock.Waits
	t.GaveUp += lock.GaveUp
	t.StillWaiting += lock.StillWaiting
	t.OlderWaits += lock.OlderWaits
	t.Holds += lock.Holds
	t.CountedHolds += lock.CountedHolds
	if lock.Waited == 0 {
		return
	}
	t.Waited += lock.Waited
	t.NoHolder += lock.NoHolder
	t.UnknownHolder += lock.UnknownHolder
	for step, waited := range &lock.ByStep {
		t.ByStep[step] += waited
	}
	for owner, waited := range lock.owners {
		t.charge(owner, waited)
	}
	t.Locks = addShare(t.Locks, Share{lock.Name, lock.Waited})
}

// result returns a row that shares no memory with the tally.
func (t *tally) result() *Row {
	row := t.Row
	row.Locks = slices.Clone(row.Locks)
	for owner, waited := range t.owners {
		row.Holders = addShare(row.Holders, Share{owner, waited})
	}
	return &row
}

// addShare adds a share to a list of the largest ones.
func addShare(largest []Share, share Share) []Share {
	i, _ := slices.BinarySearchFunc(largest, share, func(a, b Share) int {
		return cmp.Or(cmp.Compare(b.Waited, a.Waited), cmp.Compare(a.Name, b.Name))
	})
	largest = slices.Insert(largest, i, share)
	return largest[:min(len(largest), maxShares)]
}
