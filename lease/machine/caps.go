package machine

// Caps limit what one principal may have at a time. 0 means no limit.
type Caps struct {
	Leases  uint32 // including implicit leases
	Waiters uint32 // waiting requests
	// Locks counts each lock of a hold or a waiting request, and each minimum hold time and closure. (Level 14.)
	Locks uint32
}

// Usage is how much of each cap is in use.
type Usage = Caps

// usage is a principal's current Usage.
type usage struct {
	principal string
	Usage
}

// usageOf returns a principal's counters. An empty entry is dropped only when another
// principal is looked up, so a lone client does not allocate one per lease.
func (m *Machine) usageOf(principal string) *usage {
	if s := m.lastUsage; s != nil {
		if s.principal == principal {
			return s
		}
		if s.Usage == (Usage{}) {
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

// EachPrincipal calls fn with the usage of each principal that has any.
func (m *Machine) EachPrincipal(fn func(principal string, used Usage)) {
	m.usage.Scan(func(principal string, u *usage) bool {
		if u.Usage != (Usage{}) {
			fn(principal, u.Usage)
		}
		return true
	})
}

// countLease counts a new (1) or ended (-1) lease. Leases without a principal have no caps.
func (m *Machine) countLease(l *lease, n int32) {
	if p := l.principal(); p != "" {
		m.usageOf(p).Leases += uint32(n)
	}
}

// countWait counts a new (1) or ended (-1) wait.
func (m *Machine) countWait(l *lease, n int32) {
	m.waits += int(n)
	if p := l.principal(); p != "" {
		m.usageOf(p).Waiters += uint32(n)
	}
}

// countLocks counts locks that a principal has begun (positive) or ceased (negative) to hold, wait for or keep closed.
func (m *Machine) countLocks(principal string, n int) {
	if principal != "" {
		m.usageOf(principal).Locks += uint32(n)
	}
}

// checkCaps returns a refusal if the command would exceed one of its caller's caps, and
// otherwise nil.
func (m *Machine) checkCaps(lease, waits bool, locks int) *Refusal {
	caps := m.by.Caps
	if caps == (Caps{}) {
		return nil
	}
	var has usage
	if s, ok := m.usage.Get(m.by.Principal); ok {
		has = *s
	}
	switch {
	case lease && caps.Leases > 0 && has.Leases >= caps.Leases:
		return &Refusal{Reason: ReasonExhausted, Field: "leases", Limit: caps.Leases}
	case waits && caps.Waiters > 0 && has.Waiters >= caps.Waiters:
		return &Refusal{Reason: ReasonExhausted, Field: "waiters", Limit: caps.Waiters}
	case locks > 0 && caps.Locks > 0 && int64(has.Locks)+int64(locks) > int64(caps.Locks):
		return &Refusal{Reason: ReasonExhausted, Field: "locks", Limit: caps.Locks}
	}
	return nil
}
