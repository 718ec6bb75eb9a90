package machine

// Idle returns the result of a command that would be a no-op because its caller neither owns
// nor may end what it names. It returns false for all other commands, including some other
// no-ops.
//
// Abandon records an unknown request so that a late acquisition is rejected. With
// cannotAcquire the acquisition is rejected anyway, so Abandon counts as a no-op.
//
// Only the owning goroutine may call it. It changes no state.
func (m *Machine) Idle(cmd Command, cannotAcquire bool) (r Result, idle bool) {
	if !m.level.detectsIdle() || !m.level.Supports(cmd) {
		return Result{}, false
	}
	m.by = m.level.CallerOf(cmd)
	defer func() { m.by = &noCaller }()
	ends := func(a *acquisition) bool { return a != nil && m.mayEnd(m.leaseOf(a), a.names()) }
	switch c := cmd.(type) {
	case *Abandon:
		if len(m.closedBy(c)) > 0 {
			return Result{}, false
		}
		return m.idleAbandon(c.Lease, []RequestID{c.Request}, false, cannotAcquire)
	case *AbandonAll:
		return m.idleAbandon(c.Lease, c.Requests, c.EndLease, cannotAcquire)
	case *RevokeLease:
		l := m.lease(c.Lease)
		endsLease := l != nil && m.mayEndLease(l)
		if !endsLease && !m.resumesEnd(c) {
			return m.revokeLease(c), true
		}
	case *Release:
		if !ends(m.findHold(c)) {
			return m.release(c), true
		}
	case *HandOver:
		if !ends(m.findHold(&c.Release)) {
			return m.handOver(c), true
		}
	case *ReleaseClock:
		if !ends(m.holdAt(c.Name, c.Clock)) {
			return m.releaseClock(c), true
		}
	case *SetMetadata:
		if !ends(m.findHold(&Release{Lease: c.Lease, Name: c.Name, Token: c.Token})) {
			return m.setMetadata(c), true
		}
	case *Recall:
		if list := m.matchingHolds(c.Name, c.Token); len(list) == 0 || m.checkBreak(list, c.Name) != nil {
			return m.recall(c), true
		}
	}
	return Result{}, false
}

func (m *Machine) idleAbandon(id LeaseID, requests []RequestID, endLease, cannotAcquire bool) (r Result, idle bool) {
	if id != 0 {
		l := m.lease(id)
		if l == nil {
			return Result{}, true
		}
		if !m.mayAbandon(l, requests, endLease) {
			return notOwner(l, ""), true
		}
		return Result{}, false
	}
	for _, req := range requests {
		if _, live := m.leaseForRequest(m.by.Principal, req); live || !cannotAcquire && m.memory.request(m.by.Principal, req) == nil {
			return Result{}, false
		}
	}
	return Result{}, true
}
