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

// usage is how many entries a command may add to the machine's tables, and how much memory.
type usage struct {
	leases, locks, waiters int32
	bytes                  int64
}

func (u *usage) add(o usage) {
	*u = usage{u.leases + o.leases, u.locks + o.locks, u.waiters + o.waiters, u.bytes + o.bytes}
}

func (u *usage) sub(o usage) { u.add(usage{-o.leases, -o.locks, -o.waiters, -o.bytes}) }

// The memory of a waiting call. Outside a port, it has goroutines and a gRPC stream of its own.
const (
	portCallBytes  = 1 << 10
	unaryCallBytes = 16 << 10
)

// parkedBytes estimates the memory of an Acquire while it waits, including its copy of the request.
func (c *call) parkedBytes() int64 {
	request := int64(machine.NewBytes(c.cmd))
	if c.port != nil {
		return portCallBytes + request
	}
	return unaryCallBytes + 2*request
}

// StateBytes estimates the memory of the leases, locks and waits. On the leader, it includes
// the calls that wait. Bounds.MaxStateBytes limits it.
func (m *Manager) StateBytes() int64 { return int64(m.Status().Bytes) + m.parkedBytes.Load() }

// reserve checks a command against the server's limits, and reserves the capacity that it may
// need until its result is known.
func (l *loop) reserve(c *call) error {
	need := usage{bytes: int64(machine.NewBytes(c.cmd))}
	switch cmd := c.cmd.(type) {
	case *machine.GrantLease:
		need.leases = 1
	case *machine.Declare, *machine.Close:
		need.locks = 1
	case *machine.Acquire:
		need.locks = int32(len(cmd.Names))
		if cmd.Lease == 0 {
			need.leases = 1
		}
		if cmd.Wait {
			need.waiters = 1
			need.bytes += c.parkedBytes()
		}
	case *machine.SetMetadata:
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
	case need.bytes > 0 && !l.hasMemoryFor(need.bytes):
		return &ExhaustedError{
			What: "MiB of state in memory", Max: int(l.m.bounds.MaxStateBytes >> 20),
			advice: "release leaked leases, locks and waits, or give the servers more memory (see --max-state-mib)",
		}
	}
	return nil
}

func (l *loop) hasMemoryFor(bytes int64) bool {
	limit := l.m.bounds.MaxStateBytes
	used := int64(l.counts.Bytes) + l.waiting.bytes + l.reserved.bytes
	return used+bytes <= limit || limit == 0
}

// withoutExisting subtracts existing locks from need. A retry needs nothing, and neither does
// metadata that does not grow.
func (l *loop) withoutExisting(c *call, need usage) usage {
	l.m.store.Read(func(s *machine.Machine) {
		if !s.Grows(c.cmd) {
			need = usage{}
			return
		}
		switch cmd := c.cmd.(type) {
		case *machine.Declare:
			if _, exists := s.Lock(cmd.Name); exists {
				need.locks--
			}
		case *machine.Close:
			if s.HasLock(cmd.Name) {
				need.locks--
			}
		case *machine.Acquire:
			for _, name := range cmd.Names {
				if _, exists := s.Lock(name); exists {
					need.locks--
				}
			}
		}
	})
	return need
}
