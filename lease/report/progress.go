package report

import (
	"slices"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// This file keeps the time of each hold's last report of progress. A report is a write of the hold's metadata. It
// may repeat the text, so it looks like any other such write, and all of them count.

// The ledger is saved with every snapshot, so it keeps these times for at most maxChanges holds. It reserves
// half of that for the locks that have an expectation.
const maxChanges = 40_000

// recordChange keeps the time at which a hold's metadata was last set, until the hold ends.
func (g *ledger) recordChange(e *machine.Event) {
	switch e.Kind {
	case machine.EventHoldEnded:
		delete(g.changes, e.Token)
	case machine.EventChanged:
		if g.changes == nil {
			g.changes = make(map[fence.Token]int64)
		}
		if g.hasRoomFor(e) {
			g.changes[e.Token] = e.Stamp
		}
	}
}

func (g *ledger) hasRoomFor(e *machine.Event) bool {
	if _, isKnown := g.changes[e.Token]; isKnown || len(g.changes) < maxChanges/2 {
		return true
	}
	isExpected := func(k machine.HeldLock) bool { return g.records[Subject{Name: k.Name}] != nil }
	return len(g.changes) < maxChanges && slices.ContainsFunc(e.Locks, isExpected)
}

// ChangedAt returns the stamps at which holders last set their metadata, by token. It omits those that it does not know.
func (r *Reports) ChangedAt(holders []machine.Holder) (stamps map[fence.Token]int64) {
	if !slices.ContainsFunc(holders, func(h machine.Holder) bool { return h.MetadataRevision != 0 }) {
		return nil
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	stamps = make(map[fence.Token]int64)
	for i := range holders {
		if stamp, isKnown := r.ledger.changes[holders[i].Token]; isKnown {
			stamps[holders[i].Token] = stamp
		}
	}
	return stamps
}

// Holds returns all holds of a lock. It does not block writers.
func (r *Reports) Holds(name string) (list []machine.Party) {
	r.view().EachParty(name, func(p machine.Party) bool {
		isHolder := p.Token != 0 // the waiters follow
		if isHolder {
			list = append(list, p)
		}
		return isHolder
	})
	return list
}
