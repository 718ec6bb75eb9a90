package machine

// Caps limit what one principal may have at a time. 0 means no limit.
type Caps struct {
	Leases  uint32 // including implicit leases
	Waiters uint32 // waiting requests
}

// usage counts a principal's current leases and waiters.
type usage struct {
	principal       string
	leases, waiters uint32
}

// usageOf returns a principal's counters. An empty entry is dropped only when another
// principal is looked up, so a lone client does not allocate one per lease.
func (m *Machine) usageOf(principal string) *usage {
	if s := m.lastUsage; s != nil {
		if s.principal == principal {
			return s
		}
		if s.leases == 0 && s.waiters == 0 {
			delete(m.usage, s.principal)
		}
	}
	if m.lastUsage = m.usage[principal]; m.lastUsage == nil {
		m.lastUsage = &usage{principal: principal}
		m.usage[principal] = m.lastUsage
	}
	return m.lastUsage
}

// Usage returns the leases and waiters of each principal that has any.
func (m *Machine) Usage() map[string]Caps {
	all := make(map[string]Caps, len(m.usage))
	for principal, u := range m.usage {
		if u.leases > 0 {
			all[principal] = Caps{Leases: u.leases, Waiters: u.waiters}
		}
	}
	return all
}

// countLease counts a new (1) or ended (-1) lease. Leases without a principal have no caps.
func (m *Machine) countLease(l *lease, n int32) {
	if p := l.principal(); p != "" {
		m.usageOf(p).leases += uint32(n)
	}
}

// countWait counts a new (1) or ended (-1) wait.
func (m *Machine) countWait(l *lease, n int32) {
	m.waits += int(n)
	if p := l.principal(); p != "" {
		m.usageOf(p).waiters += uint32(n)
	}
}

// checkCaps returns a refusal if the command would exceed one of its caller's caps, and
// otherwise nil.
func (m *Machine) checkCaps(lease, waits bool) *Refusal {
	caps := m.by.Caps
	if caps == (Caps{}) {
		return nil
	}
	var has usage
	if s := m.usage[m.by.Principal]; s != nil {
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
