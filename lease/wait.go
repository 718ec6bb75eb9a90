package lease

import (
	"container/list"
	"context"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// waitingCalls is the part of the loop that lets acquisitions wait. The machine
// keeps their places; this is who gets the answer.
type waitingCalls struct {
	parked  map[place]*call
	order   list.List        // of the parked calls, by the arrival of their requests
	bounded map[uint64]*call // by the number of their timer
	ending  []*call          // whose bound is reached: propose takes them out
	number  uint64           // of the last timer

	// newest is the last call, by serial, of each live request that has an id and
	// does not count attempts. When an earlier call ends, it undoes nothing.
	newest map[waiter]uint64
	serial uint64
}

func newWaitingCalls(serial uint64) waitingCalls {
	return waitingCalls{
		parked: make(map[place]*call), bounded: make(map[uint64]*call), newest: make(map[waiter]uint64), serial: serial,
	}
}

// place identifies an acquisition as the machine knows it.
type place struct {
	lease   ID // also an own one
	request RequestID
}

func placeOf(e *Event) place { return place{e.Lease, e.Request} }

func (c *call) place() place { return place{c.extras().leaseID, c.key.request} }

// waiter identifies an acquisition as its caller knows it: lease is 0 when the
// acquisition has its own lease. Then its request is the principal's.
type waiter struct {
	lease     ID
	request   RequestID
	principal string
}

func waiterOf(e *Event) waiter {
	if e.Own {
		return waiter{0, e.Request, e.Principal}
	}
	return waiter{lease: e.Lease, request: e.Request}
}

// recordCall notes which call of a request is the newest.
func (w *waitingCalls) recordCall(c *call) {
	switch {
	case !c.hasID():
	case c.attempt == 0:
		if c.extras().serial == 0 {
			w.serial++
			c.editExtras().serial = w.serial
		}
		w.newest[c.key] = c.extra.serial
	default:
		delete(w.newest, c.key)
	}
}

// foreign reports whether an acquisition is under another principal's lease: it
// will be refused, and must not count as a call of that principal's request.
func (l *loop) foreign(c *call) (foreign bool) {
	if c.key.lease == 0 || c.attempt != 0 && len(l.waiting.newest) == 0 {
		return false
	}
	l.m.store.Read(func(s *machine.Machine) { foreign = !s.Owns(machine.CallerOf(c.cmd), c.key.lease) })
	if foreign && c.extra != nil {
		c.extra.serial = 0
	}
	return foreign
}

// park lets a call, whose leaseID is set, wait for its grant.
// A repeat replaces the call that it repeats; a late earlier attempt does not.
func (l *loop) park(c *call) {
	w, x := &l.waiting, c.extra
	switch old := w.parked[c.place()]; {
	case old == nil:
		x.entry, x.arrived = w.order.PushBack(c), c.since
	case c.attempt < old.attempt:
		c.fail(l, ErrSuperseded)
		return
	default:
		x.entry, x.arrived = w.order.InsertAfter(c, old.extra.entry), old.extra.arrived
		l.unpark(old)
		old.fail(l, ErrSuperseded)
	}
	w.parked[c.place()] = c
	if c.port != nil {
		c.port.park(c)
	}
	if t := l.leases[x.leaseID]; t != nil && c.key.lease == 0 {
		switch {
		case c.attempt == 0:
			l.suspend(x.leaseID)
		case t.deadline == never: // an earlier attempt did not count attempts
			l.armLease(x.leaseID, t.span, l.now())
		}
	}
	if c.bound != WaitForever {
		w.number++
		x.wait = &timer{kind: timerWait, id: w.number, deadline: later(c.since, c.bound)}
		w.bounded[w.number] = c
		l.wheel.arm(x.wait)
	}
}

// unpark removes a call from the waiting ones.
func (l *loop) unpark(c *call) {
	if l.waiting.parked[c.place()] == c {
		delete(l.waiting.parked, c.place())
		l.waiting.order.Remove(c.extra.entry)
	}
	if t := c.extras().wait; t != nil {
		l.wheel.disarm(t)
		delete(l.waiting.bounded, t.id)
	}
}

// oldest returns when the oldest parked request arrived; never if there is none.
func (w *waitingCalls) oldest() time.Duration {
	if e := w.order.Front(); e != nil {
		return e.Value.(*call).extra.arrived
	}
	return never
}

// maxEnding bounds the waits that one batch takes out of their queues: other
// commands need room too.
const maxEnding = 256

// addWaitEnds adds the ends of waits whose bound is reached to a batch. A grant
// earlier in the log is answered; at level 1 it is undone.
func (l *loop) addWaitEnds(f *flight) {
	w := &l.waiting
	var view *machine.View
	n := 0
	for ; n < len(w.ending) && len(f.calls) < maxEnding; n++ {
		c := w.ending[n]
		if c.answered || w.parked[c.place()] != c {
			continue // granted before its time was up, or a repeat waits on
		}
		if view == nil {
			view = l.m.store.View()
		}
		by := *machine.CallerOf(c.cmd)
		end := &call{cmd: &machine.EndWait{Caller: by, Lease: c.key.lease, Request: c.key.request}, extra: &callExtras{ends: c, before: view}}
		if !view.Level().Supports(end.cmd) {
			end.cmd, c.abandoning = &machine.Abandon{Caller: by, Lease: c.key.lease, Request: c.key.request}, true
		}
		f.add(end)
	}
	w.ending = dropFirst(w.ending, n)
}

// waitEnded answers the call whose wait was ended, or the repeat that has
// replaced it.
func (l *loop) waitEnded(end *call, r *machine.Result) {
	waited := end.extra.ends
	if r.Refusal != nil || r.Hold != nil {
		return // it was over before: its event answers it
	}
	c := l.waiting.parked[waited.place()]
	if c == nil {
		return
	}
	l.unpark(c)
	c.editExtras().before = end.extra.before
	c.fail(l, &WaitTimeoutError{Waited: waited.bound})
}

// leave is a caller that stops waiting for its Acquire. It undoes something
// only where attempts are not counted: otherwise the client's Abandon does.
type leave struct {
	call *call
	lost bool // its connection was lost, so it may come back for its place
}

func (v *leave) handle(l *loop) {
	c := v.call
	if l.servingErr() != nil || l.draining || c.left || c.answered && !c.granted {
		return // above all: a repeat may have replaced it
	}
	parked := l.waiting.parked[c.place()] == c
	if parked {
		l.unpark(c)
		if c.port != nil {
			c.port.unpark(c)
		}
	}
	newest := !c.hasID() || l.waiting.newest[c.key] == c.extras().serial
	if c.attempt == 0 && newest && (!v.lost || !c.hasID()) {
		// Even when the grant came first: nobody will hear of it.
		c.left, c.undone = true, true
		l.enqueue(&call{cmd: &machine.Abandon{Caller: *machine.CallerOf(c.cmd), Lease: c.key.lease, Request: c.key.request}, extra: &callExtras{undoes: c}})
		return
	}
	if !parked { // answered once its result is known: until then its weight counts
		c.left = true
		return
	}
	if own := c.extras().leaseID; c.key.lease == 0 && l.leases[own] != nil && l.leases[own].deadline == never {
		l.armLease(own, l.leases[own].span, l.now())
	}
	c.fail(l, context.Canceled)
}

// holdOf returns the grant that an event reports to the call that waited for it.
func (c *call) holdOf(e *Event) *machine.Hold {
	permits := max(c.cmd.(*machine.Acquire).Permits, 1)
	return &machine.Hold{Lease: e.Lease, Request: e.Request, Token: e.Token, Mode: e.Mode, Permits: permits, Since: e.Stamp, Locks: e.Locks}
}

// renewOnRepeat renews a lease made by an earlier attempt, whose answer may have
// been lost: the client counts the TTL from its repeat. A lease made just now
// is not in the table yet; its event arms it. It reports false for a lease that
// is being ended.
func (l *loop) renewOnRepeat(id ID) bool {
	t := l.leases[id]
	if t == nil {
		return true
	}
	t.marks = 0 // the machine has taken the mark away
	return l.renewFor(t, l.now())
}
