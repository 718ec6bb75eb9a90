package lease

import "github.com/distlock/distlock/lease/machine"

// checkBacklog rejects new work while the backlog exceeds what the log can write in about a
// second. It runs on the caller's goroutine. Renewals and reads do not wait for the log, and
// are always admitted.
func (m *Manager) checkBacklog(t task) error {
	c, ok := t.(*call)
	if !ok {
		return nil
	}
	if limit := c.backlogLimit(m.bounds.MaxPending); m.queued.Load() >= int64(limit) {
		return &ExhaustedError{What: "pending commands", Max: limit}
	}
	return nil
}

// checkConnQuota limits one connection's pending commands to an eighth of the backlog, so that
// it cannot starve other connections.
func (l *loop) checkConnQuota(c *call) error {
	if limit := c.backlogLimit(max(l.m.bounds.MaxPending/8, 1)); c.port != nil && c.port.share.pending >= limit {
		return &ExhaustedError{What: "pending commands per connection", Max: limit}
	}
	return nil
}

// backlogLimit doubles a limit for retries and for commands that release something, so that
// work in progress can finish.
func (c *call) backlogLimit(limit int) int {
	if c.op == OpGrantLease || c.op == OpDeclare || c.op == OpAcquire && c.attempt <= 1 {
		return limit
	}
	return 2 * limit
}

// usage is how many entries a command may add to the machine's tables.
type usage struct{ leases, locks, waiters int32 }

func (u *usage) add(o usage) { u.leases += o.leases; u.locks += o.locks; u.waiters += o.waiters }
func (u *usage) sub(o usage) { u.leases -= o.leases; u.locks -= o.locks; u.waiters -= o.waiters }

// reserve checks a command against the server's limits, and reserves the capacity that it may
// need until its result is known.
func (l *loop) reserve(c *call) error {
	var need usage
	switch cmd := c.cmd.(type) {
	case *machine.GrantLease:
		need.leases = 1
	case *machine.Declare:
		need.locks = 1
	case *machine.Acquire:
		need.locks = int32(len(cmd.Names))
		if cmd.Lease == 0 {
			need.leases = 1
		}
		if cmd.Wait {
			need.waiters = 1
		}
	default:
		return nil
	}
	if l.checkCapacity(need) != nil {
		// Near a limit, compute the need exactly by subtracting what already exists.
		need = l.withoutExisting(c, need)
		if err := l.checkCapacity(need); err != nil {
			return err
		}
	}
	c.reserved = need
	l.reserved.add(need)
	return nil
}

// checkCapacity returns an error if need, added to existing and reserved entries, exceeds a
// limit.
func (l *loop) checkCapacity(need usage) error {
	switch {
	case need.leases > 0 && l.counts.Leases+int(l.reserved.leases+need.leases) > l.m.bounds.MaxLeases:
		return &ExhaustedError{What: "leases", Max: l.m.bounds.MaxLeases}
	case need.locks > 0 && l.counts.Locks+int(l.reserved.locks+need.locks) > l.m.bounds.MaxLocks:
		return &ExhaustedError{What: "locks", Max: l.m.bounds.MaxLocks}
	case need.waiters > 0 && l.counts.Waiters+int(l.reserved.waiters+need.waiters) > l.m.bounds.MaxWaiters:
		return &ExhaustedError{What: "waiters", Max: l.m.bounds.MaxWaiters}
	}
	return nil
}

// withoutExisting subtracts existing locks from need. A retry needs nothing.
func (l *loop) withoutExisting(c *call, need usage) usage {
	l.m.store.Read(func(s *machine.Machine) {
		switch cmd := c.cmd.(type) {
		case *machine.Declare:
			if _, exists := s.Lock(cmd.Name); exists {
				need.locks--
			}
		case *machine.Acquire:
			if _, known := s.Find(c.key.principal, c.key.lease, c.key.request); known {
				need = usage{}
				return
			}
			for _, name := range cmd.Names {
				if _, exists := s.Lock(name); exists {
					need.locks--
				}
			}
		}
	})
	return need
}
