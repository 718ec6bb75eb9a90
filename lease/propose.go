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

// flight is a batch in the log. The log's callback puts it into the inbox, with its
// outcome. Flights are reused, together with their arrays and their callback.
type flight struct {
	term     uint64
	proposed time.Duration
	mass     bool // it expires as many leases as one batch may
	calls    []*call
	commands []machine.Command

	done func(machine.Outcome, error) // sets out and err
	out  machine.Outcome
	err  error
}

func (l *loop) newFlight() *flight {
	if n := len(l.batches.spare); n > 0 {
		f := l.batches.spare[n-1]
		l.batches.spare = l.batches.spare[:n-1]
		return f
	}
	f := &flight{}
	f.done = func(out machine.Outcome, err error) {
		f.out, f.err = out, err
		l.m.inbox.put(f)
	}
	return f
}

func (b *batches) recycle(f *flight) {
	clear(f.calls)
	clear(f.commands)
	*f = flight{calls: f.calls[:0], commands: f.commands[:0], done: f.done}
	b.spare = append(b.spare, f)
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
	if c.port != nil {
		c.port.share.pending += n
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
	return len(l.batches.inFlight) < maxFlights && len(l.batches.pending) >= l.m.overlap && !l.expiry.ready() && !l.marks.due()
}

// proposeBatch reports false when there was nothing to propose.
func (l *loop) proposeBatch() bool {
	b, f := &l.batches, l.newFlight()
	if c := l.markCommand(); c != nil {
		f.add(c)
	}
	// Expiries come first, so that no other command in the batch finds a lease
	// alive that the manager already treats as ended.
	if expired := l.expired(); len(expired) > 0 {
		l.addRecallEnds(f, expired)
		f.add(&call{cmd: &machine.ExpireLeases{Leases: expired, Term: l.term}})
		f.mass, b.others = len(expired) == maxExpiries, false
	}
	l.addWaitEnds(f)
	b.addPending(f)
	if len(f.calls) == 0 {
		b.spare = append(b.spare, f)
		return false
	}
	f.term, f.proposed = l.term, l.now()
	b.inFlight = append(b.inFlight, f)
	l.m.log.Propose(machine.Batch{Stamp: l.m.clock.Now().UnixNano(), Commands: f.commands}, f.done)
	return true
}

// addPending moves as many pending commands into a batch as fit.
func (b *batches) addPending(f *flight) {
	n, bytes, work := 0, 0, 0
	for ; n < len(b.pending) && len(f.calls) < maxBatch && bytes < maxBytes && work < maxWork; n++ {
		c := b.pending[n]
		more, parts := size(c.cmd)
		bytes, work = bytes+more, work+parts
		c.countPending(-1)
		f.add(c)
	}
	b.others = b.others || n > 0
	if n < len(b.pending) {
		b.pending = dropFirst(b.pending, n)
		return
	}
	clear(b.pending)
	b.pending = b.pending[:0] // the next batch reuses the array
}

// dropFirst removes n elements from the front of a queue, and frees its array once
// it is empty.
func dropFirst[T any](queue []T, n int) []T {
	if n == len(queue) {
		return nil
	}
	clear(queue[:n])
	return queue[n:]
}

// size estimates the bytes of a command in a log entry, and counts its parts.
func size(cmd machine.Command) (bytes, parts int) {
	bytes = 64
	if by := machine.CallerOf(cmd); by != nil {
		bytes += len(by.Principal)
		for _, p := range by.Force {
			bytes += len(p.Name)
		}
	}
	switch c := cmd.(type) {
	case *machine.Acquire:
		for _, name := range c.Names {
			bytes += len(name)
		}
		return bytes + len(c.Actor) + len(c.Owner) + metadataSize(c.Metadata), 1
	case *machine.GrantLease:
		return bytes + len(c.Owner) + metadataSize(c.Metadata), 1
	case *machine.SetMetadata:
		return bytes + len(c.Name) + metadataSize(c.Metadata), 1
	case *machine.Recall:
		return bytes + len(c.Name) + len(c.By) + len(c.Reason), 1
	case *machine.Clear:
		return bytes + 10*len(c.Leases), 1 + len(c.Leases)/16
	case *machine.AbandonAll:
		return bytes + 10*len(c.Requests), len(c.Requests)
	}
	return bytes + MaxName, 1
}

// handle processes the log's answer for a batch.
func (f *flight) handle(l *loop) {
	b := &l.batches
	at := slices.Index(b.inFlight, f) // 0, unless the log refused a later batch at once
	b.inFlight = slices.Delete(b.inFlight, at, at+1)
	defer b.recycle(f)
	for _, c := range f.calls {
		l.reserved.sub(c.reserved)
		if _, ok := c.cmd.(*machine.Mark); ok {
			l.marks.inFlight--
		}
	}
	now := l.now()
	if f.mass && len(l.expiry.due) > 0 && b.others && l.leading {
		// Expiry takes at most half of the time, the rest is for other commands.
		// The pause has a bound: a longer batch was due to the disk or a stopped
		// process.
		l.expiry.pause.deadline = now + min(now-f.proposed, maxPause)
		l.wheel.arm(&l.expiry.pause)
	}
	if f.err != nil {
		l.retryOrFail(f)
		return
	}
	serving := l.leading && f.term == l.term && f.out.Term == f.term
	l.m.observer.Committed(len(f.calls), now-f.proposed)
	// Results come before events: an acquisition must be parked before the event
	// that grants it, and a lease that exists already was made by an earlier
	// attempt.
	for i, c := range f.calls {
		c.committed(l, &f.out.Results[i], serving)
	}
	if !l.leading {
		return
	}
	l.counts = f.out.Counts
	for i := range f.out.Events {
		// The log may commit a batch of an earlier term in this one, after the store was read.
		if e := &f.out.Events[i]; e.Revision > l.readAt {
			l.handleEvent(e, now)
		}
	}
	for i, c := range f.calls { // new leases have their timers only now
		if c.granted && c.port != nil && c.makesLease() {
			if t := l.leases[f.out.Results[i].Lease]; t != nil {
				l.subscribe(c, t)
			}
		}
	}
}

// retryOrFail answers the calls of a batch that the log did not commit. The
// manager's own proposals are decided anew by the next leader; if that is still
// this node, it must try again. Every command may then be applied twice.
func (l *loop) retryOrFail(f *flight) {
	err := f.err
	refused := errors.Is(err, ErrNotLeader)
	if refused {
		err = &NotLeaderError{Hint: l.hint}
	}
	again := l.leading && f.term == l.term && l.failed == nil
	for _, c := range f.calls {
		switch cmd := c.cmd.(type) {
		case *machine.ExpireLeases:
			if again {
				l.retryExpiries(cmd.Leases, refused)
			}
		case *machine.Mark: // the mark may be in the log or not
		default:
			switch {
			case !again || c.asked():
				c.fail(l, err)
			case c.extras().ends != nil:
				waits := c.extras().ends
				waits.abandoning = false
				l.waiting.ending = append(l.waiting.ending, waits)
			default:
				l.enqueue(c)
			}
		}
	}
}
