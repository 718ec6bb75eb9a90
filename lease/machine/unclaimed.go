package machine

import "github.com/distlock/distlock/fence"

// A client receives a grant either in the call that waited for it, which the leader knows, or by retrying
// its request, which the machine records. So the log's order decides between a retry and AbandonUnclaimed.

// noteRetry records that a retry has returned a hold.
func (m *Machine) noteRetry(a *acquisition) {
	if a.token == 0 || !m.level.recordsRetries() {
		return
	}
	n := m.note(a.token)
	n.lease = a.lease
	n.retried = true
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

// WaitedAt reports whether a lease is implicit, and its request was still waiting when last was the highest token.
func (m *state) WaitedAt(id LeaseID, last fence.Token) bool {
	if m.waits == 0 && m.LastToken() <= last {
		return false
	}
	l := m.lease(id)
	if l == nil || !l.implicit() {
		return false
	}
	return l.acq.token == 0 || l.acq.token > last
}
