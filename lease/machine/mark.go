package machine

// A renewal does not reach the log, so only the leader knows how much of a
// lease's time is left, and the next leader would give it its full TTL again. A
// mark bounds that: the recorded time left of a lease that nobody renews.
// Leaving out a mark is always safe. But a mark must be removed before more
// time is acknowledged: Clear does that for a renewal, and the machine itself
// where a grant, or the repeat of a request, acknowledges a TTL.

// noteMarks records the marks. Marks of another term come from a leader that
// was replaced, whose successor may have renewed the leases since.
func (m *Machine) noteMarks(c *Mark, term uint64) Result {
	if c.Term != term {
		return Result{}
	}
	for _, k := range c.Leases {
		if m.lease(k.Lease) != nil {
			m.marks.Set(k.Lease, max(k.Left, 1))
		}
	}
	for _, k := range c.Delays {
		if d, ok := m.delays.Get(delayOf{k.Name, Delay{ID: k.Delay}}); ok {
			d.Left = max(k.Left, 1)
			m.delays.Set(d)
		}
	}
	for _, k := range c.Recalls {
		if n := m.note(k.Token); n.recall != nil && n.recall.ID == k.Recall {
			r := *n.recall
			r.Left = max(k.Left, 1)
			n.recall = &r
			m.notes.Set(k.Token, n)
		}
	}
	return Result{}
}

func (m *Machine) clearMarks(c *Clear) Result {
	for _, id := range c.Leases {
		m.unmark(id)
	}
	return Result{}
}

// unmark is called wherever a lease gets its full TTL, and at its end.
func (m *Machine) unmark(id LeaseID) { m.marks.Delete(id) }

// EachMark calls fn for every marked lease, with the time left at its mark,
// until fn returns false.
func (m *state) EachMark(fn func(id LeaseID, left Duration) bool) { m.marks.Scan(fn) }
