package lease

import (
	"context"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// call is one command on its way through the loop. Once it is in the inbox, its
// fields belong to the loop.
type call struct {
	requester
	cmd machine.Command
	op  Op

	// Of an Acquire.
	attempt uint32
	key     waiter
	bound   time.Duration // of the wait; WaitForever for none

	extra *callExtras // fields that few calls need; nil for most
	room  usage       // that it has reserved

	onPort     bool // parked, and counted as parked by its port
	answered   bool
	left       bool // its caller has stopped waiting
	undone     bool // the command that undoes it is on its way
	abandoning bool // its Abandon is in the log: a grant that comes first is undone
	granted    bool // it was answered with what it asked for
	forwarded  bool // an Acquire that another member has sent on
}

// callExtras has the fields that few calls need, apart so that other calls are
// small.
type callExtras struct {
	serial  uint64 // of an Acquire, among those that do not count attempts
	leaseID ID     // of an Acquire that waits
	wait    *timer // while it is parked, if there is a bound

	before *machine.View // the machine before the wait was ended
	part   *callGroup    // the operation that this command is a part of
	ends   *call         // the call whose wait this command ends, at its bound
	undoes *call         // the call that this command undoes, because its caller left
	renews *confirmation // the renewal whose marks this command removes

	cannotAcquire bool // of an Abandon, see AbandonRequest

	// Of an Acquire that is parked, see line.
	asked          time.Duration
	older, younger *call
}

// extras returns aside for reading.
func (c *call) extras() *callExtras {
	if c.extra == nil {
		return &noExtras
	}
	return c.extra
}

var noExtras callExtras // never changed

// editExtras returns aside for writing.
func (c *call) editExtras() *callExtras {
	if c.extra == nil {
		c.extra = &callExtras{}
	}
	return c.extra
}

// command returns the call for one command.
func command(op Op, cmd machine.Command) *call {
	return &call{requester: requester{weight: 1}, cmd: cmd, op: op}
}

// asked reports whether somebody waits for the answer.
func (c *call) asked() bool { return c.port != nil || c.done != nil || c.extras().part != nil }

// acquires reports whether the call is an Acquire.
func (c *call) acquires() bool { return c.op == OpAcquire }

// hasID reports whether an Acquire has an id by which it may be repeated.
func (c *call) hasID() bool { return c.key.request < machine.AnonymousRequest }

// makesLease reports whether the command makes a lease.
func (c *call) makesLease() bool {
	return c.op == OpGrantLease || c.acquires() && c.key.lease == 0
}

// handle admits a command, or refuses it before anything is tried.
func (c *call) handle(l *loop) {
	l.identify(c)
	err := l.servingErr()
	if err == nil && l.draining {
		err = ErrStopping
	}
	if err == nil && c.op == OpAbandon && c.extras().serial != 0 && l.waiting.newest[c.key] != c.extras().serial {
		c.answer(l, &noResult, nil) // a later call has taken over the request
		return
	}
	if err == nil && l.confirmIfIdle(c) {
		return
	}
	c.admit(l, err)
}

// admit hands a command to the log, unless err or a bound refuses it.
func (c *call) admit(l *loop, err error) {
	if err == nil {
		err = l.checkConnQuota(c)
	}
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
	case c.left: // its undoing is on its way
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
