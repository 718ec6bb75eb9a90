package lease

import (
	"errors"
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

const (
	maxFlights = 4       // batches in the log: while it syncs, it gathers more to write together
	maxBatch   = 512     // commands in one batch: more gain nothing, and hold up others
	maxBytes   = 4 << 20 // of one batch, about: a log refuses entries without bound
	maxWork    = 1 << 14 // requests abandoned in one batch
)

// batches is the part of the loop that puts commands into the log and handles
// their results.
type batches struct {
	pending  []*call   // commands for the next batch
	inFlight []*flight // batches in the log, in the order proposed
	spare    []*flight // for reuse
	others   bool      // anything else was proposed since leases were last ended
}

// flight is a batch in the log, with the calls of its commands.
type flight struct {
	term     uint64
	proposed time.Duration
	mass     bool // it ends as many leases as one batch may
	calls    []*call
	commands []machine.Command
}

func (f *flight) add(c *call) {
	f.calls, f.commands = append(f.calls, c), append(f.commands, c.cmd)
}

// enqueue adds a command to the next batch.
func (l *loop) enqueue(c *call) {
	l.batches.pending = append(l.batches.pending, c)
	c.countPending(1)
}

// countPending adds n to the pending commands of the connection that asked.
func (c *call) countPending(n int) {
	if p, ok := c.sink.(*Port); ok {
		p.share.pending += n
	}
}

// propose sends pending commands to the log. While a batch is in the log the
// next one gathers, until it has enough commands (Config.Overlap). It gathers
// without limit while maxFlights batches are in the log, or leases are due to
// be ended or marked: a command in the log may renew one of these leases, for
// example when a waiter comes back.
func (l *loop) propose() {
	for (len(l.batches.inFlight) == 0 || l.mayOverlap()) && l.proposeBatch() {
	}
}

// mayOverlap reports whether another batch may join those in the log.
func (l *loop) mayOverlap() bool {
	return len(l.batches.inFlight) < maxFlights && len(l.batches.pending) >= l.m.overlap && !l.leasesDue() && !l.marksDue()
}

// proposeBatch reports false when there was nothing to propose.
func (l *loop) proposeBatch() bool {
	f := &flight{}
	if n := len(l.batches.spare); n > 0 {
		f, l.batches.spare = l.batches.spare[n-1], l.batches.spare[:n-1]
	}
	if c := l.markCommand(); c != nil {
		f.add(c)
	}
	// Expiries come first, so that no other command in the batch finds a lease
	// alive that the manager already treats as ended.
	if c := l.expireCommand(); c != nil {
		l.addRecallEnds(f, c.cmd.(*machine.ExpireLeases).Leases)
		f.add(c)
		f.mass, l.batches.others = len(c.cmd.(*machine.ExpireLeases).Leases) == maxExpiries, false
	}
	l.addWaitEnds(f)
	n, bytes, work := 0, 0, 0
	for ; n < len(l.batches.pending) && len(f.calls) < maxBatch && bytes < maxBytes && work < maxWork; n++ {
		c := l.batches.pending[n]
		more, parts := size(c.cmd)
		bytes, work = bytes+more, work+parts
		c.countPending(-1)
		f.add(c)
	}
	clear(l.batches.pending[:n])
	if l.batches.pending = l.batches.pending[n:]; len(l.batches.pending) == 0 {
		l.batches.pending = nil
	}
	l.batches.others = l.batches.others || n > 0
	if len(f.calls) == 0 {
		l.batches.spare = append(l.batches.spare, f)
		return false
	}
	f.term, f.proposed = l.term, l.now()
	l.batches.inFlight = append(l.batches.inFlight, f)
	batch := machine.Batch{Stamp: l.m.clock.Now().UnixNano(), Commands: f.commands}
	l.m.log.Propose(batch, func(out machine.Outcome, err error) {
		l.m.inbox.put(&committed{f, out, err})
	})
	return true
}

// size returns about how many bytes a command takes in a log entry, and of how
// many parts it consists.
func size(cmd machine.Command) (bytes, parts int) {
	small := 64
	if by := machine.CallerOf(cmd); by != nil {
		small += len(by.Principal)
		for _, p := range by.Force {
			small += len(p.Name)
		}
	}
	switch c := cmd.(type) {
	case *machine.Acquire:
		n := small + len(c.Actor) + len(c.Owner)
		for _, name := range c.Names {
			n += len(name)
		}
		for _, e := range c.Metadata {
			n += len(e.Key) + len(e.Value)
		}
		return n, 1
	case *machine.GrantLease:
		n := small + len(c.Owner)
		for _, e := range c.Metadata {
			n += len(e.Key) + len(e.Value)
		}
		return n, 1
	case *machine.SetMetadata:
		n := small + len(c.Name)
		for _, e := range c.Metadata {
			n += len(e.Key) + len(e.Value)
		}
		return n, 1
	case *machine.Recall:
		return small + len(c.Name) + len(c.By) + len(c.Reason), 1
	case *machine.Clear:
		return small + 10*len(c.Leases), 1 + len(c.Leases)/16
	case *machine.AbandonAll:
		return small + 10*len(c.Requests), len(c.Requests)
	}
	return small + MaxName, 1
}

// committed is the log's answer for a batch in flight.
type committed struct {
	*flight
	out machine.Outcome
	err error
}

func (c *committed) handle(l *loop) {
	// It is the first one, except when the log refuses a later one at once.
	at := slices.Index(l.batches.inFlight, c.flight)
	l.batches.inFlight = slices.Delete(l.batches.inFlight, at, at+1)
	calls := c.calls
	for _, call := range calls {
		l.reserved.sub(call.room)
		if _, ok := call.cmd.(*machine.Mark); ok {
			l.marks.inFlight--
		}
	}
	defer l.recycle(c.flight)
	if c.mass && len(l.expiry.due) > 0 && l.batches.others && l.leading {
		// Expiry takes at most half of the time, the rest is for other commands.
		// The pause has a bound: a longer batch was due to the disk or a stopped
		// process.
		l.expiry.pause.deadline = l.now() + min(l.now()-c.proposed, maxPause)
		l.wheel.arm(&l.expiry.pause)
	}
	if c.err != nil {
		l.retryOrFail(calls, c)
		return
	}
	serving := l.leading && c.term == l.term && c.out.Term == c.term
	now := l.now()
	l.m.observer.Committed(len(calls), now-c.proposed)
	// Results come before events: an acquisition must be parked before the event
	// that grants it, and a lease that exists already was made by an earlier
	// attempt.
	for i, call := range calls {
		call.committed(l, c.out.Results[i], serving)
	}
	// The log may commit a batch of an earlier term in this one: it is applied
	// after the store was read.
	if l.leading {
		l.counts = c.out.Counts
		for i := range c.out.Events {
			if e := &c.out.Events[i]; e.Revision > l.readAt {
				l.observe(e, now)
			}
		}
		for i, call := range calls { // whose leases the events have made
			if call.granted && call.sink != nil {
				l.subscribe(call, c.out.Results[i].Lease)
			}
		}
	}
}

// retryOrFail answers the calls of a batch that the log did not commit. The
// manager's own proposals are decided anew by the next leader; if that is still
// this node, it must try again. Every command may then be applied twice.
func (l *loop) retryOrFail(calls []*call, c *committed) {
	err := c.err
	refused := errors.Is(err, ErrNotLeader)
	if refused {
		err = &NotLeaderError{Hint: l.hint}
	}
	again := l.leading && c.term == l.term && l.failed == nil
	for _, call := range calls {
		switch cmd := call.cmd.(type) {
		case *machine.ExpireLeases:
			if again {
				l.retryExpiries(cmd.Leases, refused)
			}
		case *machine.Mark: // the mark may be in the log or not
		default:
			switch {
			case !again || call.asked():
				call.answer(l, machine.Result{}, err)
			case call.extras().ends != nil:
				waits := call.extras().ends
				waits.abandoning = false
				l.waiting.ending = append(l.waiting.ending, waits)
			default:
				l.enqueue(call)
			}
		}
	}
}

// recycle empties the arrays of a batch that has been answered.
func (l *loop) recycle(f *flight) {
	clear(f.calls)
	clear(f.commands)
	f.calls, f.commands, f.mass = f.calls[:0], f.commands[:0], false
	l.batches.spare = append(l.batches.spare, f)
}
