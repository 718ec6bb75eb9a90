package transport

import (
	"errors"
	"slices"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Responses are redacted: a caller never sees the holders and waiters of a lock that it may
// not read, or such a lock in a deadlock or in another principal's lease. Counts are kept.

// redact removes from a reply what its caller may not read.
func (c *caller) redact(r *lease.Reply) {
	if c.unrestricted {
		return
	}
	if r.Err != nil {
		if r.Op == lease.OpRelease {
			r.Err = c.redactHandover(r.Err)
		}
		r.Err = c.redactError(r.Err)
	}
	if r.Shown != nil && r.Err == nil {
		if info := *r.Shown; c.redactLease(&info) {
			c.checkForce(&info)
			r.Shown = &info
		} else {
			r.Shown, r.Err = nil, leaseNotFound(info.ID)
		}
	}
	if r.KeptAlive != nil {
		for i := range r.KeptAlive.Leases {
			if k := &r.KeptAlive.Leases[i]; k.Err != nil {
				k.Err = c.redactError(k.Err)
			}
		}
	}
}

// redactClosures leaves only the times of other principals' closures in the reply to a Close or an Open of an unreadable lock.
func (c *caller) redactClosures(op lease.Operation, r *lease.Reply) {
	var name, slot string
	switch op := op.(type) {
	case *lease.CloseRequest:
		name, slot = op.Name, op.Slot
	case *lease.OpenRequest:
		name, slot = op.Name, op.Slot
	}
	if r.Closures == nil || c.unrestricted || c.rights.May(auth.Read, name) {
		return
	}
	redact := func(closure *lease.Closure) {
		if closure.Principal != c.principal {
			closure.Closure = machine.Closure{Slot: closure.Slot}
		}
		if closure.Slot != nil && closure.Slot.Name != "" { // its number and spelling come from another client's list
			closure.Slot = &machine.ClosedSlot{Name: slot}
		}
	}
	if r.Closures.Started != nil {
		redact(r.Closures.Started)
	}
	for _, list := range [][]lease.Closure{r.Closures.Ended, r.Closures.Left} {
		for i := range list {
			redact(&list[i])
		}
	}
}

func (c *caller) redactError(err error) error {
	var held *lease.HeldError
	var timeout *lease.WaitTimeoutError
	var refusal *lease.Refusal
	switch {
	case errors.As(err, &held):
		return &lease.HeldError{Refusal: c.redactRefusal(held.Refusal), Explain: c.redactExplanation(held.Explain)}
	case errors.As(err, &timeout):
		return &lease.WaitTimeoutError{Explain: c.redactExplanation(timeout.Explain)}
	case errors.As(err, &refusal):
		return c.redactRefusal(refusal)
	}
	return err
}

func (c *caller) redactRefusal(r *lease.Refusal) *lease.Refusal {
	if r.Ended == nil && r.Name == "" && r.Explain == nil && r.Circle == nil { // a renewal may have 10,000 of these
		return r
	}
	out := *r
	if e := r.Ended; e != nil && e.Principal != "" && e.Principal != c.principal && !c.rights.May(auth.Read, r.Name) { // an empty name means all locks
		if r.Reason == machine.ReasonLeaseEnded {
			return leaseNotFound(r.Lease)
		}
		out.Ended = nil
	}
	if r.Name != "" && !c.rights.May(auth.Read, r.Name) {
		if r.Reason == machine.ReasonNotOwner {
			out.Lease = 0
			// A caller that may neither read nor acquire a lock must not learn whether it is
			// held. A caller that may break some locks does learn that the hold includes other locks.
			if r.Field == "" && !c.rights.May(auth.Acquire, r.Name) {
				out.Reason = machine.ReasonNotHeld
			}
		}
		// For its own token, the caller may learn whether the lock has been granted since.
		own := r.Ended != nil && r.Ended.Principal == c.principal
		out.Current, out.Last, out.GrantedSince, out.Slots, out.Closers = 0, 0, r.GrantedSince && own, nil, nil
	}
	out.Explain = slices.Clone(r.Explain)
	for i := range out.Explain {
		c.redactObstacle(&out.Explain[i])
	}
	out.Circle = slices.Clone(r.Circle)
	for i, l := range out.Circle {
		switch {
		case i == 0: // the first link is the request itself, and the last is its own actor
		case i == len(out.Circle)-1:
			out.Circle[i].Lease = 0
		case !c.rights.May(auth.Read, l.Name):
			out.Circle[i] = machine.Link{}
		}
	}
	return &out
}

// redactHandover redacts a rejected handover, whose error lists the other locks that the
// recipient is waiting for. It removes all details if the caller may not read any one of them.
func (c *caller) redactHandover(err error) error {
	var r *lease.Refusal
	if !errors.As(err, &r) || r.Reason != machine.ReasonLockHeld && r.Reason != machine.ReasonDeadlock {
		return err
	}
	names := []string{r.Name}
	for _, o := range r.Explain {
		names = append(names, o.Name)
	}
	for _, l := range r.Circle[:max(len(r.Circle)-1, 0)] { // the last link is the first one's actor
		names = append(names, l.Name)
	}
	for _, name := range names {
		if !c.rights.May(auth.Read, name) {
			return &lease.Refusal{Reason: r.Reason, Lease: r.Lease}
		}
	}
	return err
}

func (c *caller) redactExplanation(e lease.Explanation) lease.Explanation {
	out := lease.Explanation{Obstacles: slices.Clone(e.Obstacles)}
	for i := range out.Obstacles {
		o := &out.Obstacles[i]
		if c.rights.May(auth.Read, o.Name) {
			continue
		}
		c.redactObstacle(&o.Obstacle)
		o.Closures = slices.Clone(o.Closures)
		for j := range o.Closures {
			o.Closures[j].Closure = machine.Closure{Slot: o.Closures[j].Slot}
		}
	}
	return out
}

func (c *caller) redactObstacle(o *machine.Obstacle) {
	if !c.rights.May(auth.Read, o.Name) {
		o.Holders, o.Ahead, o.Delays = nil, nil, slices.Clone(o.Delays)
		o.Closures = make([]machine.Delay, len(o.Closures))
		for i, d := range o.Delays {
			o.Delays[i] = machine.Delay{MinHold: d.MinHold}
		}
	}
}

// redactLease removes from another principal's lease the locks that the caller may not
// read, and reports whether any are left. A lease without locks is visible to callers
// that may read or break every lock.
func (c *caller) redactLease(info *lease.LeaseInfo) bool {
	if c.unrestricted || info.Principal == c.principal && c.principal != auth.Anonymous {
		return true
	}
	if c.rights.May(auth.Read, "") {
		return true
	}
	if info.HoldCount+info.WaitCount == 0 {
		return c.rights.May(auth.Force, "")
	}
	info.Restrict(func(name string) bool { return c.rights.May(auth.Read, name) })
	for i, h := range info.Holds {
		info.Holds[i] = c.redactHold(h)
	}
	for i, w := range info.Waits {
		info.Waits[i].Names = slices.DeleteFunc(slices.Clone(w.Names), func(name string) bool { return !c.rights.May(auth.Read, name) })
	}
	return info.HoldCount+info.WaitCount > 0
}

// checkForce records which parts of a lease the caller may not end by force, because redaction hides that.
func (c *caller) checkForce(info *lease.LeaseInfo) {
	if c.rights.May(auth.Force, "") {
		return
	}
	info.CheckForce(
		func(name string) bool { return c.rights.May(auth.Force, name) },
		func(name string) bool { return c.rights.May(auth.Read, name) },
	)
}

// redactHold removes from a hold the locks that the caller may not read, and their slots.
func (c *caller) redactHold(h machine.Hold) machine.Hold {
	out := h
	out.Locks = nil
	if h.Options != nil {
		out.Options = &machine.Options{AtMost: h.Options.AtMost}
	}
	for i, l := range h.Locks {
		if !c.rights.May(auth.Read, l.Name) {
			continue
		}
		out.Locks = append(out.Locks, l)
		if h.Options != nil {
			out.Options.Slots = append(out.Options.Slots, h.Options.SlotsOf(i))
			out.Options.SlotNames = append(out.Options.SlotNames, h.Options.SlotNamesOf(i))
		}
	}
	return out
}

// onlyVisiblePrincipal returns the one principal whose leases the caller may see, or "" if the
// caller may also see other principals' leases.
func (c *caller) onlyVisiblePrincipal() string {
	switch {
	case c.unrestricted || c.rights.Any(auth.Read, "") || c.rights.May(auth.Force, ""):
		return ""
	case c.principal == auth.Anonymous: // see redactLease
		return "nobody"
	}
	return c.principal
}

// leaseNotFound is also the error for a lease that the caller may not see.
func leaseNotFound(id lease.ID) *lease.Refusal {
	return &lease.Refusal{Reason: machine.ReasonLeaseNotFound, Lease: id}
}
