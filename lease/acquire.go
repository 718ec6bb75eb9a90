package lease

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

func (r *AcquireRequest) task(m *Manager) (task, error) {
	if err := m.bounds.checkAcquire(r); err != nil {
		return nil, err
	}
	made := &struct { // one allocation
		call
		cmd  machine.Acquire
		name [1]string
	}{}
	if r.Permits > 1 {
		if err := m.requireLevel(machine.LevelRecalls, "permits"); err != nil {
			return nil, err
		}
	}
	names := append(made.name[:0], r.Names...)
	slices.Sort(names)
	for i := 1; i < len(names); i++ {
		if names[i] == names[i-1] {
			return nil, &InvalidError{Field: "names", Msg: "must name each lock once, and have " + quoted(names[i]) + " twice"}
		}
	}
	request, lowest, attempt := r.Request, r.LowestOpen, r.Attempt
	if request == 0 || r.Lease != 0 && request >= machine.RandomRequest && !m.store.Level().IsRandom(request) {
		request, lowest, attempt = anonymousID(), 0, 0
	}
	made.cmd = machine.Acquire{
		Caller: r.Caller,
		Lease:  r.Lease, Request: request, LowestOpen: lowest, Names: names, Mode: r.Mode, Limit: r.Limit,
		Wait: r.Wait != 0, LockDelay: machine.Duration(r.LockDelay), Actor: r.Actor,
		Metadata: sortedMetadata(r.Metadata), Declared: r.Declared, Permits: r.Permits,
	}
	if made.cmd.Mode == 0 {
		made.cmd.Mode = machine.Exclusive
	}
	if r.Lease == 0 {
		made.cmd.TTL, made.cmd.Owner = machine.Duration(r.TTL), r.Owner
	}
	c := &made.call
	c.cmd, c.op, c.key, c.bound, c.attempt = &made.cmd, OpAcquire, waiter{lease: r.Lease, request: request}, r.Wait, attempt
	c.forwarded = r.Forwarded
	c.weight = int64(len(names) + len(made.cmd.Metadata))
	if r.Call != 0 {
		c.editExtras().serial = r.Call
	}
	return c, nil
}

// anonymousID makes a request id for a caller that gave none.
func anonymousID() RequestID { return RequestID(rand.Uint64()) | machine.AnonymousRequest }

// finishAcquire completes the reply to an Acquire, and records how it ended.
func (l *loop) finishAcquire(c *call, cmd *machine.Acquire, hold *machine.Hold, reply *Reply) {
	if c.port != nil {
		c.port.finish(c)
	}
	x := c.extras()
	reply.Waited = x.leaseID != 0
	if reply.Err != nil {
		if x.serial != 0 && l.waiting.newest[c.key] == x.serial {
			delete(l.waiting.newest, c.key)
		}
		if x.before != nil {
			reply.rest = &rest{in: x.before, lease: x.leaseID, request: c.key.request}
		}
		return
	}
	reply.Hold, reply.TTL = hold, time.Duration(cmd.TTL)
	if t := l.leases[hold.Lease]; t != nil {
		l.subscribe(c, t)
		if reply.TTL = t.span; cmd.Lease == 0 {
			reply.TTL = l.capByRecall(hold.Lease, t.span, c.since)
		}
	} else if cmd.Lease != 0 { // the loop and the store disagree until the lease's event is handled
		l.m.store.Read(func(s *machine.Machine) {
			ttl, _ := s.TTL(cmd.Lease)
			reply.TTL = time.Duration(ttl)
		})
	}
	if c.attempt == 0 || c.forwarded {
		l.recalls.uncounted[hold.Token] = struct{}{}
	}
	if c.attempt == 0 {
		reply.asked = c
	}
}

// refusalError returns a *HeldError with an explanation if a lock is not free, and
// otherwise the refusal itself.
func (m *Manager) refusalError(r *Refusal) error {
	if r.Reason == machine.ReasonLockHeld {
		return &HeldError{Refusal: r, Explain: m.explain(r.Explain)}
	}
	return r
}

func (b *Bounds) checkAcquire(r *AcquireRequest) error {
	if len(r.Names) == 0 || len(r.Names) > b.MaxNamesPerCall {
		return &InvalidError{Field: "names", Msg: fmt.Sprintf("must be 1 to %d locks, not %d", b.MaxNamesPerCall, len(r.Names))}
	}
	for _, n := range r.Names {
		if err := checkName("name", n); err != nil {
			return err
		}
	}
	switch {
	case r.Mode > machine.Shared:
		return &InvalidError{Field: "mode", Msg: "must be exclusive or shared"}
	case r.Limit > 0 && r.Mode != machine.Shared:
		return &InvalidError{Field: "limit", Msg: "goes with shared mode only"}
	case r.Permits > r.Limit && r.Permits > 1:
		return &InvalidError{Field: "permits", Msg: fmt.Sprintf("must be at most the limit, which is %s, and is %d", limited(r.Limit), r.Permits)}
	case r.Wait < 0 && r.Wait != WaitForever:
		return &InvalidError{Field: "wait", Msg: fmt.Sprintf("must not be negative, and is %v", r.Wait)}
	case r.LockDelay < 0 || r.LockDelay > b.MaxLockDelay:
		return &InvalidError{Field: "lock_delay", Msg: fmt.Sprintf("must be from 0 to %v, and is %v", b.MaxLockDelay, r.LockDelay)}
	case r.LowestOpen > 0 && (r.Lease == 0 || r.LowestOpen > r.Request):
		return &InvalidError{Field: "lowest_open_request_id", Msg: "goes with lease_id, and is at most request_id"}
	case r.Lease != 0 && (r.TTL != 0 || r.Owner != ""):
		return &InvalidError{Field: "ttl", Msg: "ttl and owner are the lease's: leave them out with lease_id"}
	}
	switch {
	case r.Declared && r.Lease == 0: // the original has no bounds
		if r.TTL <= 0 || r.TTL > MaxDeclaredTTL {
			return &InvalidError{Field: "ttl", Msg: fmt.Sprintf("must be positive and at most %v, and is %v", MaxDeclaredTTL, r.TTL)}
		}
	case r.Lease == 0:
		if err := b.checkTTL(r.TTL); err != nil {
			return err
		}
	}
	return first(errors.Join(checkRequestID(r.Request), checkText("owner", r.Owner), checkText("actor", r.Actor), checkMetadata(r.Metadata)))
}

// Repeats reports whether an acquisition is a repeat of its caller's that waits or
// holds, see machine.Repeats. It is what this node knows.
func (m *Manager) Repeats(r *AcquireRequest) (there bool) {
	t, err := r.task(m)
	if err != nil {
		return false
	}
	cmd := t.(*call).cmd.(*machine.Acquire)
	m.store.Read(func(x *machine.Machine) { there = x.Repeats(cmd) })
	return there
}
