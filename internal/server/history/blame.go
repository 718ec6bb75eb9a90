package history

import (
	"bytes"
	"slices"

	"github.com/distlock/distlock/lease/machine"
)

// maxWaitedFor limits how many current holders are recorded when a request joins a queue.
const maxWaitedFor = 4

// blame finds the holders that requests wait for, while a window's events on one lock are written.
type blame struct {
	name string
	// holds are the current ones, in token order. They are read only when a waiter lists its slots.
	holds    []slotHold
	hasHolds bool
	// ended are the holds that ended at the stamp endedAt, in order.
	ended   []endedHold
	endedAt int64
}

type slotHold struct {
	Holder
	keys []string // nil unless its slots have names
}

type endedHold struct {
	slotHold
	revision uint64
}

func slotHoldOf(e *Entry) slotHold { return slotHold{e.Holder, slotKeys(e.SlotNames)} }

func (b *blame) addHold(e *Entry) {
	if b.hasHolds {
		b.holds = append(b.holds, slotHoldOf(e))
	}
}

func (b *blame) endHold(e *Entry, event *machine.Event) {
	b.holds = slices.DeleteFunc(b.holds, func(h slotHold) bool { return h.Token == e.Token })
	if event.Stamp != b.endedAt {
		b.ended = b.ended[:0]
		b.endedAt = event.Stamp
	}
	b.ended = append(b.ended, endedHold{slotHoldOf(e), event.Revision})
}

// holdersAhead returns the holders that a new waiter waits for: those of the slots that it lists, or else
// none if one of these slots is closed, or else any.
func (b *blame) holdersAhead(t *txn, waiter *Entry) (holders []Holder, err error) {
	if waiter.listed == nil {
		return t.holders(b.name)
	}
	if err := b.readHolds(t); err != nil {
		return nil, err
	}
	wanted := newSlotSet(waiter.listed)
	for i := 0; i < len(b.holds) && len(holders) < maxWaitedFor; i++ {
		if wanted.isBlockedBy(b.holds[i].keys) {
			holders = append(holders, b.holds[i].Holder)
		}
	}
	if holders != nil {
		return holders, nil
	}
	if isClosed, err := t.hasClosed(b.name, wanted); isClosed || err != nil {
		return nil, err
	}
	return t.holders(b.name)
}

// addPredecessor adds the holder whose end has allowed a waiter's grant at a stamp, if there is one.
func (b *blame) addPredecessor(waiter *Entry, stamp int64) {
	if stamp != b.endedAt {
		return
	}
	wanted := newSlotSet(waiter.listed)
	for _, h := range slices.Backward(b.ended) {
		if h.revision <= waiter.order&^foundInView {
			return
		}
		if waiter.listed != nil && !wanted.isBlockedBy(h.keys) {
			continue
		}
		if !slices.Contains(waiter.WaitedFor, h.Holder) {
			waiter.WaitedFor = append(waiter.WaitedFor, h.Holder)
		}
		return
	}
}

func (b *blame) readHolds(t *txn) error {
	if b.hasHolds {
		return nil
	}
	b.hasHolds = true
	return t.eachHold(b.name, func(e *Entry) (more bool) {
		b.addHold(e)
		return true
	})
}

// holders returns up to maxWaitedFor of a lock's recorded holders, in token order.
func (t *txn) holders(name string) (list []Holder, err error) {
	err = t.eachHold(name, func(e *Entry) (more bool) {
		list = append(list, e.Holder)
		return len(list) < maxWaitedFor
	})
	return list, err
}

// hasClosed reports whether a lock, or one of some slots of it, is closed.
func (t *txn) hasClosed(name string, slots *SlotSet) (isClosed bool, err error) {
	closedPeriods := appendKey(nil, name, 0, 0) // they have neither a token nor a lease
	err = t.eachOpen(name, closedPeriods, closedPeriods, func(e *Entry) (more bool) {
		isClosed = slots.isBlockedBy(slotKeys(e.namedSlots()))
		return !isClosed
	})
	return isClosed, err
}

func (t *txn) eachHold(name string, fn func(*Entry) (more bool)) error {
	return t.eachOpen(name, appendKey(nil, name), appendKey(nil, name, 1), fn)
}

// eachOpen visits a lock's open entries whose keys have a prefix, starting at from. The entries lack their slot lists.
func (t *txn) eachOpen(name string, prefix, from []byte, fn func(*Entry) (more bool)) error {
	c := t.open.Cursor()
	for key, value := c.Seek(from); bytes.HasPrefix(key, prefix); key, value = c.Next() {
		e := new(Entry)
		if err := decode(key, value, e.codeOpenWithoutList); err != nil {
			return err
		}
		e.Name, _ = splitOpenKey(key)
		if e.Name == name && !fn(e) { // the earliest builds allowed zero bytes in names
			break
		}
	}
	return nil
}
