package lease

import (
	"container/list"
	"context"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// call is one command on its way through the loop. Once it is in the inbox, only the
// loop may use its fields.
type call struct {
	requester
	cmd      machine.Command
	extra    *callExtras // nil for most calls
	reserved usage       // until the command's result is known
	op       Op

	answered      bool
	granted       bool // it was answered without an error
	cannotAcquire bool // see AbandonRequest.CannotAcquire

	// The remaining fields belong to an Acquire.
	key        waiter
	bound      time.Duration // of the wait; WaitForever for none
	attempt    uint32
	forwarded  bool // see AcquireRequest.Forwarded
	onPort     bool // its port counts it as parked
	left       bool // its caller has stopped waiting
	undone     bool // the command that undoes it is pending or in the log
	abandoning bool // its Abandon is in the log, and undoes a grant that comes first
}

// callExtras has the fields that most calls lack, to keep those calls small.
type callExtras struct {
	serial uint64 // identifies a call of a request that does not count attempts

	// Set for an Acquire that waits.
	leaseID ID
	wait    *timer        // nil if the wait has no bound
	entry   *list.Element // in waitingCalls.order
	arrived time.Duration // when the first call of its request arrived
	before  *machine.View // the state before the wait timed out, for the explanation

	part   *callGroup    // the operation that this command is part of
	ends   *call         // the call whose wait this command ends at its bound
	undoes *call         // the call that this command undoes, because its caller left
	renews *confirmation // the renewal whose marks this command clears
}

func newCall(op Op, cmd machine.Command) *call {
	return &call{requester: requester{weight: 1}, cmd: cmd, op: op}
}

var noExtras callExtras // never modified

// extras returns the extra fields for reading.
func (c *call) extras() *callExtras {
	if c.extra == nil {
		return &noExtras
	}
	return c.extra
}

// editExtras returns the extra fields for writing.
func (c *call) editExtras() *callExtras {
	if c.extra == nil {
		c.extra = &callExtras{}
	}
	return c.extra
}

// asked reports whether the call is a client's, and not the manager's own.
func (c *call) asked() bool { return c.port != nil || c.done != nil || c.extras().part != nil }

// acquires reports whether the call is an Acquire.
func (c *call) acquires() bool { return c.op == OpAcquire }

// hasID reports whether an Acquire has an id by which it may be repeated.
func (c *call) hasID() bool { return c.key.request < machine.AnonymousRequest }

// makesLease reports whether the command makes a lease.
func (c *call) makesLease() bool {
	return c.op == OpGrantLease || c.acquires() && c.key.lease == 0
}

// handle takes a command in: it refuses it, answers it without the log, or admits it.
func (c *call) handle(l *loop) {
	l.identify(c)
	serial := c.extras().serial
	switch err := l.servingErr(); {
	case err != nil:
		c.fail(l, err)
	case l.draining:
		c.fail(l, ErrStopping)
	case c.op == OpAbandon && serial != 0 && l.waiting.newest[c.key] != serial:
		c.answer(l, &noResult, nil) // a later call has taken over the request
	case !l.confirmIfIdle(c):
		c.admit(l)
	}
}

// admit adds a command to the next batch, unless a limit refuses it.
func (c *call) admit(l *loop) {
	err := l.checkConnQuota(c)
	if err == nil && c.acquires() && c.port != nil {
		err = c.port.admit(c)
	}
	if cmd, ok := c.cmd.(*machine.HandOver); ok && err == nil {
		err = l.setHandOverTargets(cmd)
	}
	if err == nil {
		err = l.reserve(c)
	}
	if err != nil {
		c.fail(l, err)
		return
	}
	if c.acquires() && !l.foreign(c) {
		l.waiting.recordCall(c)
	}
	l.enqueue(c)
}

// identify reduces a command's caller to what the cluster's level knows. Only the
// loop can do that: a node that has just become leader may have been behind.
func (l *loop) identify(c *call) {
	by := machine.CallerOf(c.cmd)
	if known := l.m.store.Level().CallerOf(c.cmd); known != by {
		*by = *known
	}
	if c.key.lease == 0 { // only Acquire and Abandon use their key
		c.key.principal = by.Principal
	}
}

// noResult stands for the result of a command that was not applied. It is never modified.
var noResult machine.Result

func (c *call) fail(l *loop, err error) { c.answer(l, &noResult, err) }

// answer replies to the caller; only the first answer counts.
func (c *call) answer(l *loop, r *machine.Result, err error) {
	x := c.extras()
	if x.undoes != nil { // whether or not undoing succeeded
		x.undoes.fail(l, context.Canceled)
		return
	}
	if c.answered {
		return
	}
	c.answered, c.granted = true, err == nil
	switch {
	case x.renews != nil:
		x.renews.answer(l, err)
	case x.part != nil:
		x.part.answer(l, c.op, r, err)
	case c.asked():
		reply := Reply{Op: c.op, Err: err, Broke: r.Broke, BrokenLocks: r.BrokenLocks, Revision: r.Revision}
		switch cmd := c.cmd.(type) {
		case *machine.Acquire:
			l.finishAcquire(c, cmd, r.Hold, &reply)
		case *machine.GrantLease:
			reply.Lease, reply.TTL = r.Lease, time.Duration(cmd.TTL)
		}
		c.respond(l, &reply)
	}
}

// committed handles the machine's result.
func (c *call) committed(l *loop, r *machine.Result, serving bool) {
	switch {
	case c.extras().ends != nil:
		l.waitEnded(c, r)
	case c.extras().renews != nil:
		l.marksCleared(c, serving)
	case c.left && !c.undone:
		c.fail(l, context.Canceled)
	case r.Refusal != nil:
		c.answer(l, r, l.m.refusalError(r.Refusal))
	case c.left: // the command that undoes it answers it
	case c.makesLease() && !l.renewOnRepeat(r.Lease):
		c.fail(l, ErrOutcomeUnknown) // its lease is being ended
	case !r.Waiting:
		if r.Hold != nil {
			l.m.observer.Granted(0)
		}
		c.answer(l, r, nil)
	case l.failed != nil:
		c.fail(l, l.failed)
	case !serving:
		c.fail(l, &NotLeaderError{Hint: l.hint})
	case l.draining:
		c.fail(l, ErrStopping)
	case !c.answered:
		c.editExtras().leaseID = r.Lease
		l.park(c)
	}
}
