package lease

import (
	"context"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// call is one command on its way through the loop. Once it is in the inbox, its
// fields belong to the loop.
type call struct {
	asker
	cmd machine.Command
	op  Op

	// Of an Acquire.
	attempt uint32
	key     waiter
	bound   time.Duration // of the wait; WaitForever for none

	aside *aside // fields that few calls need; nil for most
	room  room   // that it has reserved

	onPort    bool // parked, and counted as parked by its port
	answered  bool
	left      bool // its caller has stopped waiting
	undone    bool // the command that undoes it is on its way
	givingUp  bool // its Abandon is in the log: a grant that comes first is undone
	granted   bool // it was answered with what it asked for
	forwarded bool // an Acquire that another member has sent on
}

// aside has the fields that few calls need, apart so that other calls are
// small.
type aside struct {
	serial  uint64       // of an Acquire, among those that do not count attempts
	leaseID ID           // of an Acquire that waits
	wait    *timer       // while it is parked, if there is a bound
	explain *Explanation // once it was refused

	before *machine.View // the machine before the wait was ended
	part   *several      // the operation that this command is a part of
	ends   *call         // the call whose wait this command ends, at its bound
	undoes *call         // the call that this command undoes, because its caller left
	renews *confirmation // the renewal whose marks this command removes

	cannotAcquire bool // of an Abandon, see AbandonRequest

	// Of an Acquire that is parked, see line.
	asked          time.Duration
	older, younger *call
}

// few returns aside for reading.
func (c *call) few() *aside {
	if c.aside == nil {
		return &noneAside
	}
	return c.aside
}

var noneAside aside // never changed

// with returns aside for writing.
func (c *call) with() *aside {
	if c.aside == nil {
		c.aside = &aside{}
	}
	return c.aside
}

// command returns the call for one command.
func command(op Op, cmd machine.Command) *call {
	return &call{asker: asker{weight: 1}, cmd: cmd, op: op}
}

// asked reports whether somebody waits for the answer.
func (c *call) asked() bool { return c.sink != nil || c.few().part != nil }

// acquires reports whether the call is an Acquire.
func (c *call) acquires() bool { return c.op == OpAcquire }

// named reports whether an Acquire has an id by which it may be repeated.
func (c *call) named() bool { return c.key.request < machine.AnonymousRequest }

// makesLease reports whether the command makes a lease.
func (c *call) makesLease() bool {
	return c.op == OpGrantLease || c.acquires() && c.key.lease == 0
}

// take admits a command, or refuses it before anything is tried.
func (c *call) take(l *loop) {
	l.identify(c)
	err := l.refuses()
	if err == nil && l.draining {
		err = ErrStopping
	}
	if err == nil && c.op == OpAbandon && c.few().serial != 0 && l.waiting.newest[c.key] != c.few().serial {
		c.answer(l, machine.Result{}, nil) // a later call has taken over the request
		return
	}
	if err == nil && l.idles(c) {
		return
	}
	c.admitted(l, err)
}

// admitted hands a command to the log, unless err or a bound refuses it.
func (c *call) admitted(l *loop, err error) {
	if err == nil {
		err = l.crowds(c)
	}
	if err == nil && c.acquires() {
		err = c.sink.admit(c)
	}
	if cmd, ok := c.cmd.(*machine.HandOver); ok && err == nil {
		err = l.heirs(cmd)
	}
	if err == nil {
		err = l.reserve(c)
	}
	if err != nil {
		c.answer(l, machine.Result{}, err)
		return
	}
	if c.acquires() && !l.foreign(c) {
		l.waiting.arrived(c)
	}
	l.enqueue(c)
}

// identify settles who asks for a command: nobody in particular below the level
// that knows callers. It comes when the command is taken in and not before: a
// node that begins to lead may have been behind.
func (l *loop) identify(c *call) {
	by := machine.CallerOf(c.cmd)
	switch level := l.m.store.Level(); {
	case level < levelPrincipals:
		*by = Caller{}
	case level < levelApart:
		by.Apart = false
	}
	if c.key.lease == 0 { // of an Acquire or Abandon; nobody looks at the key of others
		c.key.principal = by.Principal
	}
}

// errCanceled answers an Acquire whose caller has left.
var errCanceled error = context.Canceled

// answer replies to the caller; only the first answer counts.
func (c *call) answer(l *loop, r machine.Result, err error) {
	if undone := c.few().undoes; undone != nil { // whatever the result of the undoing
		undone.answer(l, machine.Result{}, errCanceled)
		return
	}
	if c.answered {
		return
	}
	c.answered, c.granted = true, err == nil
	if renews := c.few().renews; renews != nil {
		renews.answer(l, err)
		return
	}
	switch {
	case c.few().part != nil:
		c.aside.part.answer(l, c.op, r, err)
		return
	case c.sink == nil:
		return
	}
	reply := Reply{Op: c.op, Err: err, Broke: r.Broke, BrokenLocks: r.BrokenLocks}
	switch cmd := c.cmd.(type) {
	case *machine.Acquire:
		c.sink.done(c)
		reply.Waited = c.few().leaseID != 0
		if err != nil {
			l.refused(c)
			few := c.few()
			reply.Err = heldError(err, few.explain)
			if few.before != nil {
				reply.rest = &rest{in: few.before, lease: few.leaseID, request: c.key.request}
			}
			break
		}
		reply.Hold, reply.TTL = r.Hold, time.Duration(cmd.TTL)
		if cmd.Lease != 0 {
			reply.TTL = l.ttlOf(cmd.Lease)
		} else if t := l.leases[r.Hold.Lease]; t != nil {
			reply.TTL = l.unrecalled(r.Hold.Lease, t.span, c.since)
		}
		l.tellsOn(c, r.Hold.Lease)
		if c.attempt == 0 || c.forwarded {
			l.recalls.uncounted[r.Hold.Token] = struct{}{}
		}
		if c.attempt == 0 {
			reply.asked = c
		}
	case *machine.SetMetadata:
		reply.Revision = r.Revision
	case *machine.HandOver:
		reply.Err = heldError(err, c.few().explain)
	case *machine.GrantLease:
		reply.Lease, reply.TTL = r.Lease, time.Duration(cmd.TTL)
	}
	c.hear(l, reply)
}

// committed handles the machine's result.
func (c *call) committed(l *loop, r machine.Result, serving bool) {
	switch {
	case c.few().ends != nil:
		l.waitEnded(c, r)
	case c.few().renews != nil:
		l.cleared(c, serving)
	case c.left && !c.undone:
		c.answer(l, machine.Result{}, errCanceled)
	case r.Refusal != nil:
		c.with().explain = l.m.withDelays(r.Refusal.Explain)
		c.answer(l, r, r.Refusal)
	case c.left: // its undoing is on its way
	case c.makesLease() && !l.repeated(r.Lease):
		c.answer(l, machine.Result{}, ErrOutcomeUnknown) // its lease is being ended
	case !r.Waiting:
		if r.Hold != nil {
			l.m.observer.Granted(0)
		}
		c.answer(l, r, nil)
	case l.failed != nil:
		c.answer(l, machine.Result{}, l.failed)
	case !serving:
		c.answer(l, machine.Result{}, &NotLeaderError{Hint: l.hint})
	case l.draining:
		c.answer(l, machine.Result{}, ErrStopping)
	case !c.answered:
		c.with().leaseID = r.Lease
		l.park(c)
	}
}
