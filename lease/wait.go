package lease

import (
	"context"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// waitingCalls is the part of the loop that lets acquisitions wait. The machine
// keeps their places; this is who gets the answer.
type waitingCalls struct {
	parked  map[place]*call
	line    line             // of the parked ones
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
	case len(w.newest) > 0:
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

// over forgets a request that has ended.
func (w *waitingCalls) over(key waiter) {
	if len(w.newest) > 0 {
		delete(w.newest, key)
	}
}

// park lets a call wait for its grant. A repeat replaces the call that it
// repeats; a late earlier attempt does not.
func (l *loop) park(c *call) {
	w := &l.waiting
	behind, since := w.line.last, c.since
	if old := w.parked[c.place()]; old != nil {
		if c.attempt < old.attempt {
			c.fail(l, ErrSuperseded)
			return
		}
		behind, since = old.extra.older, old.extra.asked
		l.unpark(old)
		old.fail(l, ErrSuperseded)
	}
	w.parked[c.place()] = c
	w.line.enter(c, behind, since)
	if c.port != nil {
		c.port.park(c)
	}
	own := c.extras().leaseID
	if t := l.leases[own]; t != nil && c.key.lease == 0 {
		switch {
		case c.attempt == 0:
			l.suspend(own)
		case t.deadline == never: // an earlier attempt did not count attempts
			l.armLease(own, t.span, l.now())
		}
	}
	if c.bound != WaitForever {
		w.number++
		t := &timer{kind: timerWait, id: w.number, deadline: later(c.since, c.bound)}
		c.editExtras().wait = t
		w.bounded[w.number] = c
		l.wheel.arm(t)
	}
}

// unpark removes a call from the waiting ones.
func (l *loop) unpark(c *call) {
	if l.waiting.parked[c.place()] == c {
		delete(l.waiting.parked, c.place())
		l.waiting.line.leave(c)
	}
	if t := c.extras().wait; t != nil {
		l.wheel.disarm(t)
		delete(l.waiting.bounded, t.id)
	}
}

// line has the parked calls in the order in which their requests have come: the
// first one has waited longest.
type line struct{ first, last *call }

// enter puts a call behind another one, nil for the beginning. Its request has
// come at since, maybe with an earlier call.
func (w *line) enter(c, behind *call, since time.Duration) {
	next := &w.first
	if behind != nil {
		next = &behind.extra.younger
	}
	own := c.editExtras()
	own.asked, own.older, own.younger = since, behind, *next
	if *next == nil {
		w.last = c
	} else {
		(*next).extra.older = c
	}
	*next = c
}

func (w *line) leave(c *call) {
	own := c.extra
	if own.older == nil {
		w.first = own.younger
	} else {
		own.older.extra.younger = own.younger
	}
	if own.younger == nil {
		w.last = own.older
	} else {
		own.younger.extra.older = own.older
	}
	own.older, own.younger = nil, nil
}

// since is when the oldest of the requests has come; never for none.
func (w *line) since() time.Duration {
	if w.first == nil {
		return never
	}
	return w.first.extra.asked
}

// maxEnding bounds the waits that one batch takes out of their queues: other
// commands need room too.
const maxEnding = 256

// addWaitEnds adds the ends of waits whose bound is reached to a batch. A grant
// earlier in the log is answered; at level 1 it is undone.
func (l *loop) addWaitEnds(f *flight) {
	w := &l.waiting
	if len(w.ending) == 0 {
		return
	}
	abandon := !l.m.store.Level().Supports(&machine.EndWait{})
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
		if abandon {
			end.cmd, c.abandoning = &machine.Abandon{Caller: by, Lease: c.key.lease, Request: c.key.request}, true
		}
		f.add(end)
	}
	clear(w.ending[:n])
	if w.ending = w.ending[n:]; len(w.ending) == 0 {
		w.ending = nil
	}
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
