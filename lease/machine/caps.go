package machine

// Caps bound what one principal may have at once. 0 is no bound.
type Caps struct {
	Leases  uint32 // also those made with an acquisition
	Waiters uint32 // requests that wait
}

// share is what a principal has at present.
type share struct {
	principal       string
	leases, waiters uint32
}

// shareOf returns the counters of a principal. An empty share is dropped only when
// another principal follows, so that a lone client does not allocate one per lease.
func (m *Machine) shareOf(principal string) *share {
	if s := m.latest; s != nil {
		if s.principal == principal {
			return s
		}
		if s.leases == 0 && s.waiters == 0 {
			delete(m.shares, s.principal)
		}
	}
	if m.latest = m.shares[principal]; m.latest == nil {
		m.latest = &share{principal: principal}
		m.shares[principal] = m.latest
	}
	return m.latest
}

// countLease counts a lease that begins (1) or ends (-1). Leases without a principal
// have no caps.
func (m *Machine) countLease(l *lease, n int32) {
	if p := l.principal(); p != "" {
		m.shareOf(p).leases += uint32(n)
	}
}

// countWait counts a wait that begins (1) or ends (-1).
func (m *Machine) countWait(l *lease, n int32) {
	m.waits += int(n)
	if p := l.principal(); p != "" {
		m.shareOf(p).waiters += uint32(n)
	}
}

// capped returns the refusal of a command that would take its caller above one
// of its caps; nil for none.
func (m *Machine) capped(lease, waits bool) *Refusal {
	caps := m.by.Caps
	if caps == (Caps{}) {
		return nil
	}
	var has share
	if s := m.shares[m.by.Principal]; s != nil {
		has = *s
	}
	switch {
	case lease && caps.Leases > 0 && has.leases >= caps.Leases:
		return &Refusal{Reason: ReasonExhausted, Field: "leases", Limit: caps.Leases}
	case waits && caps.Waiters > 0 && has.waiters >= caps.Waiters:
		return &Refusal{Reason: ReasonExhausted, Field: "waiters", Limit: caps.Waiters}
	}
	return nil
}
