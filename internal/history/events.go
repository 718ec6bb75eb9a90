package history

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/distlock/distlock/lease/machine"
)

const (
	// chunkEvents keeps a typical chunk well below one page.
	chunkEvents = 32
	// maxEventBytes is the size after which Events reads no further chunk: about 1,000 events.
	maxEventBytes = 32 << 10
)

// Events returns the next events about locks, starting at revision from, and the revision up to
// which they are complete. That revision is less than before. If the history lacks an event
// between from and before, Events returns only oldest, the revision from which it lacks none.
// Errors: ErrUnreadable, ctx's.
func (h *History) Events(ctx context.Context, from, before uint64) (events []machine.Event, through, oldest uint64, err error) {
	if !h.progress.Load().covers(before - 1) {
		if _, err := h.catchUp(ctx); err != nil {
			return nil, 0, 0, err
		}
	}
	err = h.read(ctx, func(t *txn) error {
		if oldest = min(t.EventsFrom, before); t.Revision < before-1 || t.Identity != h.cfg.Identity {
			oldest = before
		}
		if from < oldest {
			return nil
		}
		c, bytes := t.events.Cursor(), 0
		through = before - 1
		for key, value := c.Seek(revisionKey(from)); key != nil; key, value = c.Next() {
			var chunk []machine.Event
			if err := decode(key, value, codeChunk(&chunk)); err != nil {
				return err
			}
			events, bytes = append(events, chunk...), bytes+len(value)
			if last := binary.BigEndian.Uint64(key); bytes >= maxEventBytes || last >= through {
				through = min(through, last)
				break
			}
		}
		return nil
	})
	return slices.DeleteFunc(events, func(e machine.Event) bool { return e.Revision < from || e.Revision > through }), through, oldest, err
}

func revisionKey(revision uint64) []byte { return binary.BigEndian.AppendUint64(nil, revision) }

// putEvents stores events for watches, unless a later event was omitted.
func (t *txn) putEvents(events []*machine.Event) error {
	t.events.FillPercent = 1 // chunks are only appended
	for len(events) > 0 && events[0].Revision < t.EventsFrom {
		events = events[1:]
	}
	var chunk []machine.Event
	for part := range slices.Chunk(events, chunkEvents) {
		chunk = chunk[:0]
		for _, e := range part {
			chunk = append(chunk, *e)
		}
		last := part[len(part)-1]
		key := revisionKey(last.Revision)
		value := encode(key, codeChunk(&chunk))
		s, err := t.grow(len(key)+len(value), last.Stamp)
		if err != nil {
			return err
		}
		s.Revision = last.Revision
		if err := t.events.Put(key, value); err != nil {
			return err
		}
	}
	return nil
}

// dropEvents deletes the events up to a revision at which a chunk ends.
func (t *txn) dropEvents(through uint64) error {
	t.EventsFrom = max(t.EventsFrom, through+1)
	var keys [][]byte
	c := t.events.Cursor()
	for key, _ := c.First(); key != nil && binary.BigEndian.Uint64(key) <= through; key, _ = c.Next() {
		keys = append(keys, key)
	}
	for _, key := range keys {
		if err := t.events.Delete(key); err != nil {
			return err
		}
	}
	return nil
}

// codeChunk codes the fields that a watch reports, relative to the previous event.
func codeChunk(chunk *[]machine.Event) func(*coder) {
	prev := new(machine.Event)
	code := func(e *machine.Event, c *coder) {
		delta(c, &e.Revision, prev.Revision)
		delta(c, &e.Stamp, prev.Stamp)
		delta(c, &e.Lease, prev.Lease)
		delta(c, &e.Token, prev.Token)
		number(c, &e.Kind)
		number(c, &e.Mode)
		number(c, &e.Cause)
		number(c, &e.HandedBy)
		c.text(&e.Owner, &e.Principal, &e.By, &e.ByPrincipal)
		list(c, &e.Locks, func(k *machine.HeldLock, c *coder) {
			c.text(&k.Name)
			delta(c, &k.Floor, e.Token)
		})
		if optional(c, &e.Delay) {
			number(c, &e.Delay.Duration)
		}
		if optional(c, &e.Recall) {
			number(c, &e.Recall.Within)
			c.text(&e.Recall.By, &e.Recall.ByPrincipal, &e.Recall.Reason)
		}
		prev = e
	}
	return func(c *coder) { list(c, chunk, code) }
}
