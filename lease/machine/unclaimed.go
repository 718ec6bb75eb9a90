package machine

// A client receives a grant either in the call that waited for it, which the leader knows, or by retrying
// its request, which the machine records. So the log's order decides between a retry and AbandonUnclaimed.

// noteRetry records that a retry has returned a hold.
func (m *Machine) noteRetry(a *acquisition) {
	if a.token == 0 || !m.level.recordsRetries() {
		return
	}
	n := m.note(a.token)
	n.lease, n.retried = a.lease, true
	m.notes.Set(a.token, n)
}

func (m *Machine) abandonUnclaimed(c *AbandonUnclaimed) Result {
	a := m.findHold(&Release{Lease: c.Lease, Token: c.Token})
	if n := m.note(c.Token); a == nil || n.retried || n.revision != 0 {
		return Result{}
	}
	l := m.leaseOf(a)
	abandon := &Abandon{Caller: Caller{Principal: l.principal()}, Request: a.request, Unused: true}
	if !l.implicit() {
		abandon.Lease = l.id
	}
	m.by = &abandon.Caller
	return m.abandonOne(abandon)
}
