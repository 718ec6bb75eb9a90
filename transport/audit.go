package transport

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/distlock/distlock/internal/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	"github.com/distlock/distlock/proto/reason"
)

// auditDenial records err if it denies access, and returns it.
func (c *caller) auditDenial(err error) error {
	e := auth.Event{Principal: c.principal, Outcome: auth.Denied}
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok {
		e.Verb, e.Name, e.Reason = denied.Verb, denied.Name, ReasonDenied
	} else if unknown, ok := errors.AsType[*auth.AuthError](err); ok {
		e.Principal, e.Reason, e.Issuer, e.Check = unknown.Principal, unknown.Reason, unknown.Issuer, unknown.Check
	} else if r := notOwner(err); r != nil {
		e.Name, e.Lease, e.Reason = r.Name, uint64(r.Lease), string(r.Reason)
	} else {
		return err
	}
	e.From = c.from()
	c.gate.Audit.Record(e)
	return err
}

func notOwner(err error) *lease.Refusal {
	if r, ok := errors.AsType[*lease.Refusal](err); ok && r.Reason == machine.ReasonNotOwner {
		return r
	}
	return nil
}

// auditOwnership records a reply that rejects the use of another principal's lease. A
// renewal can list 10,000 such leases, but is recorded only once.
func (c *caller) auditOwnership(reply *lease.Reply) {
	r := notOwner(reply.Err)
	if kept := reply.KeptAlive; kept != nil && kept.Gone > 0 {
		for i := 0; r == nil && i < len(kept.Leases); i++ {
			r = notOwner(kept.Leases[i].Err)
		}
	}
	if r != nil {
		c.auditDenial(r)
	}
}

// mayBreak reports whether an operation could end the hold of another principal. Without
// a policy, ordinary releases are not audited.
func (c *caller) mayBreak(op lease.Operation) bool {
	switch op.(type) {
	case *lease.ForceReleaseRequest, *lease.RevokeLeaseRequest, *lease.RecallRequest, *lease.UndeclareRequest:
		return len(c.forceable()) > 0 || c.principal == auth.Anonymous // anonymous clients can end each other's holds
	case *lease.ReleaseRequest, *lease.AbandonRequest, *lease.ReleaseClockRequest:
		return !c.unrestricted && len(c.forceable()) > 0
	}
	return false
}

// breakEvent returns the audit event to record if op breaks a hold.
func (c *caller) breakEvent(op lease.Operation) auth.Event {
	e := auth.Event{Principal: c.principal, Verb: auth.Force.String(), Outcome: auth.Done, From: c.from()}
	switch op := op.(type) {
	case *lease.ForceReleaseRequest:
		e.Name, e.Note, e.ReasonGiven = op.Name, op.By, op.Reason
	case *lease.RevokeLeaseRequest:
		e.Lease, e.Note, e.ReasonGiven = uint64(op.Lease), op.By, op.Reason
	case *lease.RecallRequest:
		e.Name, e.Note, e.ReasonGiven = op.Name, op.By, op.Reason
	case *lease.ReleaseRequest:
		e.Name, e.Lease = op.Name, uint64(op.Lease)
	case *lease.AbandonRequest:
		e.Lease = uint64(op.Lease)
	case *lease.ReleaseClockRequest:
		e.Name = op.Name
	case *lease.UndeclareRequest:
		e.Name = op.Name
	}
	return e
}

// auditOutcome records an operation that broke a hold or deleted a declared lock, or may have.
func (c *caller) auditOutcome(op lease.Operation, r *lease.Reply) {
	mayHaveBroken := r.Broke || (r.Err != nil && c.mayBreak(op))
	if mayHaveBroken && !c.endsOwnHolds(op) {
		recordBreak(c.gate.Audit, c.breakEvent(op), r)
	}
	if _, ok := op.(*lease.UndeclareRequest); ok {
		e := c.breakEvent(op)
		if e.Verb = auth.Declare.String(); r.Err == nil || markUnknown(&e, r.Err) {
			c.gate.Audit.Record(e)
		}
	}
}

// recordBreak records e with the locks that the operation broke, or with an unknown outcome.
func recordBreak(a *auth.Audit, e auth.Event, r *lease.Reply) {
	e.Names = slices.Compact(slices.Sorted(slices.Values(r.BrokenLocks)))
	if r.Broke || markUnknown(&e, r.Err) {
		a.Record(e)
	}
}

// markUnknown reports whether err leaves the outcome unknown, and if so marks e accordingly.
func markUnknown(e *auth.Event, err error) bool {
	if err == nil || outcomeOf(err) != reason.Unknown {
		return false
	}
	e.Outcome, e.Reason = auth.Allowed, ReasonOutcomeUnknown
	return true
}

// endsOwnHolds reports whether op ends only the caller's own holds, as far as this node
// knows. Such an operation is not a break, whatever its outcome.
func (c *caller) endsOwnHolds(op lease.Operation) bool {
	var id lease.ID
	switch op := op.(type) {
	case *lease.ReleaseRequest:
		id = op.Lease
	case *lease.AbandonRequest:
		if id = op.Lease; id == 0 {
			return true
		}
	case *lease.RevokeLeaseRequest:
		if op.Own || c.principal != auth.Anonymous { // an anonymous operator has the same principal as the holder
			id = op.Lease
		}
	}
	return id != 0 && c.created(id)
}

// created reports whether this node knows that the caller's principal created a lease, which
// may have ended.
func (c *caller) created(id lease.ID) bool {
	if principal, live := c.gate.m.PrincipalOf(id); live {
		return principal == c.principal
	}
	_, err := c.gate.m.StaleLease(id)
	gone, ok := errors.AsType[*lease.Refusal](err)
	return ok && gone.Ended != nil && gone.Ended.Principal == c.principal
}

// auditAdmin records a membership change or a backup. An incomplete backup always counts as
// failed, whatever the error.
func (c *caller) auditAdmin(note, member string, err error) {
	e := auth.Event{Principal: c.principal, Verb: auth.Admin.String(), Member: member, Outcome: auth.Done, From: c.from(), Note: note}
	if err != nil && (note == backupNote || !markUnknown(&e, err)) {
		e.Outcome, e.Reason = auth.Failed, truncateMessage(err.Error())
	}
	c.gate.Audit.Record(e)
}

// pendingBreaks holds the audit events of a stream's operations that may break a hold.
// The stream's reader adds them, and its writer records them.
type pendingBreaks struct {
	audit  *auth.Audit
	mu     sync.Mutex
	events map[uint64]auth.Event // by operation ID
	any    atomic.Bool           // events is not empty
}

func (p *pendingBreaks) add(id uint64, e auth.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.events == nil {
		p.events = make(map[uint64]auth.Event)
	}
	p.events[id] = e
	p.any.Store(true)
}

// resolve records the pending event for r's operation, if there is one.
func (p *pendingBreaks) resolve(r *lease.Reply) {
	if !p.any.Load() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if e, ok := p.events[r.Tag]; ok {
		delete(p.events, r.Tag)
		p.any.Store(len(p.events) > 0)
		recordBreak(p.audit, e, r)
	}
}

// close records the remaining events with an unknown outcome. Call it when the stream ends.
func (p *pendingBreaks) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.events {
		recordBreak(p.audit, e, &lease.Reply{Err: lease.ErrOutcomeUnknown})
	}
}
