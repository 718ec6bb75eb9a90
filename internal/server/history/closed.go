package history

import (
	"cmp"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// Closed marks an Entry as a period in which a minimum hold time kept the lock closed. The entry's
// owner, principal and lease are those of the grant. Its Cause is EndExpired if the time passed,
// EndForceReleased after a break, and EndReleased if the grant was not used.
//
// Closed periods are recorded from level 12, which rules out a rollback to a build that does not
// know them. Such a build can still meet the file after a restore, so the entry's own Token is 0:
// it never looks like a hold.
type Closed struct {
	Token   fence.Token // of the grant; 0 if a restore has dropped it
	MinHold machine.Duration
}

// closedOrder is set in the Entry.order of a closed period, whose other bits are its delay's ID. It
// keeps the position distinct from that of the grant, and lets a search recognize it without decoding.
const closedOrder = 1 << 62

// closedID identifies a closed period among the open entries. No acquisition has lease 0.
func closedID(d machine.Delay) acquisitionID { return acquisitionID{request: machine.RequestID(d.ID)} }

// closedEntry returns the open entry of a minimum hold time.
func closedEntry(name string, d machine.Delay) *Entry {
	e := &Entry{Name: name, Start: d.Since, Closed: &Closed{MinHold: d.Duration}, order: closedOrder | d.ID}
	if g := d.Grant; g != nil {
		e.Closed.Token, e.Lease, e.Owner, e.Principal = g.Token, g.Lease, g.Owner, g.Principal
	}
	return e
}

// openClosed adds a closed period, unless it is already recorded.
func (t *txn) openClosed(e *Entry, id acquisitionID) error {
	if t.open.Get(openKey(e.Name, 0, id)) != nil {
		return nil
	}
	return t.putOpen(e, id)
}

// endClosed ends a closed period. It ignores a lock-delay, and a period that began below level 12.
func (t *txn) endClosed(name string, event *machine.Event) error {
	id := closedID(*event.Delay)
	if t.open.Get(openKey(name, 0, id)) == nil {
		return nil
	}
	e, err := t.removeOpen(name, 0, id)
	if err != nil {
		return err
	}
	e.End, e.Cause = max(event.Stamp, e.Start), cmp.Or(event.Cause, machine.EndExpired)
	if event.Cause != 0 {
		e.By, e.ByPrincipal, e.Reason = event.By, event.ByPrincipal, event.Reason
	}
	return t.putEnded(e)
}
