package machine

// Renewals are not logged, so only the leader knows a lease's remaining time, and a new leader
// would restart the full TTL. A mark limits that by recording the remaining time of a lease
// that is not being renewed. Omitting a mark is always safe, but a mark must be removed before
// more time is acknowledged. Clear does that for a renewal. The machine does it itself when a
// grant or a retry acknowledges a TTL.

// recordMarks records marks. It ignores marks from another term, because the next leader may
// have renewed the leases since.
func (m *Machine) recordMarks(c *Mark, term uint64) Result {
	if c.Term != term {
		return Result{}
	}
	for _, k := range c.Leases {
		if m.lease(k.Lease) != nil {
			m.marks.Set(k.Lease, max(k.Left, 1))
		}
	}
	for _, k := range c.Delays {
		if d, ok := m.findDelay(k.Name, k.Delay); ok {
			d.Left = max(k.Left, 1)
			m.tableOf(&d.Delay).Set(d)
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
	m.markHolds(c.Holds)
	return Result{}
}

func (m *Machine) clearMarks(c *Clear) Result {
	for _, id := range c.Leases {
		m.unmark(id)
	}
	return Result{}
}

// unmark must be called whenever a lease gets its full TTL, and when it ends.
func (m *Machine) unmark(id LeaseID) { m.marks.Delete(id) }

// EachMark calls fn for every marked lease with its recorded remaining time, until fn returns
// false.
func (m *state) EachMark(fn func(id LeaseID, left Duration) bool) { m.marks.Scan(fn) }
