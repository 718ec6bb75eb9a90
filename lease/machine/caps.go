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
			m.usage.Delete(s.principal)
		}
	}
	m.lastUsage, _ = m.usage.Get(principal)
	if m.lastUsage == nil {
		m.lastUsage = &usage{principal: principal}
		m.usage.Set(principal, m.lastUsage)
	}
	return m.lastUsage
}

// EachPrincipal calls fn with the number of leases and waiters of each principal that has any.
func (m *Machine) EachPrincipal(fn func(principal string, leases, waiters int)) {
	m.usage.Scan(func(principal string, u *usage) bool {
		if u.leases > 0 {
			fn(principal, int(u.leases), int(u.waiters))
		}
		return true
	})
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
	if s, ok := m.usage.Get(m.by.Principal); ok {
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
