package lease

import (
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// A new leader does not know the renewals before it, so it gives every lease
// its full TTL: a dead holder's lease would live on with every change of
// leader. Therefore the log records a mark: the time left of a lease that was
// not renewed for half of its TTL, then for half of the rest, and so on. A
// renewal of a marked lease removes the mark before it is answered. Leases that
// are renewed in time have no marks, and cost nothing.

const (
	minMark      = 500 * time.Millisecond // less time left than this is not recorded
	maxMarks     = 2048                   // in one command
	pauseMarks   = 25 * time.Millisecond  // between commands
	maxHandOver  = 1 << 17                // leases marked before a hand-over: the rest may be left out
	markWritten  = 0x80                   // of timer.marks
	markSchedule = 0x7f
)

// look is when the wheel must look at a timer: at its deadline, or earlier when
// the time left is to be marked.
func (t *timer) look() time.Duration {
	if t.span > 0 && t.deadline != never {
		if left := t.span >> (t.marks&markSchedule + 1); left >= minMark {
			return t.deadline - left
		}
	}
	return t.deadline
}

// marked reports whether a mark is in the log, or may be.
func (t *timer) marked() bool { return t.marks&markWritten != 0 }

// shorten applies a mark from the log.
func (t *timer) shorten(left, now time.Duration) {
	t.deadline = min(t.deadline, later(now, left))
	t.marks = markWritten
	for t.marks&markSchedule < 62 && t.span>>(t.marks&markSchedule+1) >= left {
		t.marks++
	}
}

// noMarks reports that no lease is marked, nor will be by the commands in the
// log. This holds while all clients renew in time; then renewals need not look
// for marks.
func (l *loop) noMarks() bool { return l.marks.inFlight == 0 && l.counts.Marks == 0 }

// marks is the part of the loop that records marks.
type marks struct {
	queue    []*timer        // timers that were not renewed for long: propose checks them again
	pause    timer           // until the next Mark command
	inFlight int             // Mark commands in the log
	handOver chan<- struct{} // signalled when the marks for a hand-over are in the log
}

// queueMark handles a timer when half of its time, or half of the rest, has gone.
func (l *loop) queueMark(t *timer) {
	t.marks++
	l.wheel.arm(t)
	if l.m.store.Level().Supports(&machine.Mark{}) {
		l.marks.queue = append(l.marks.queue, t)
	}
}

// due reports whether leases are to be marked now.
func (m *marks) due() bool { return len(m.queue) > 0 && (m.handOver != nil || !m.pause.armed()) }

// markCommand makes the command that marks the queued timers; nil when there are none.
// It must be the first of its batch, with no other batch of this node in the
// log (propose ensures both): an earlier command might acknowledge more time
// than the mark says.
func (l *loop) markCommand() *call {
	if !l.marks.due() {
		return nil
	}
	now := l.now()
	cmd := &machine.Mark{Term: l.term}
	n := 0
	for ; n < len(l.marks.queue) && len(cmd.Leases)+len(cmd.Delays)+len(cmd.Recalls) < maxMarks; n++ {
		t := l.marks.queue[n]
		if !l.needsMark(t, now) {
			continue
		}
		t.marks |= markWritten
		left := machine.Duration(t.deadline - now)
		switch t.kind {
		case timerLease:
			cmd.Leases = append(cmd.Leases, machine.LeaseMark{Lease: ID(t.id), Left: left})
		case timerRecall:
			x := l.recalls.byToken[fence.Token(t.id)]
			cmd.Recalls = append(cmd.Recalls, machine.RecallMark{Token: x.token(), Recall: x.ID, Left: left})
		default:
			cmd.Delays = append(cmd.Delays, machine.DelayMark{Name: l.expiry.delays[t.id].name, Delay: t.id, Left: left})
		}
	}
	l.marks.queue = dropFirst(l.marks.queue, n)
	if len(cmd.Leases)+len(cmd.Delays)+len(cmd.Recalls) == 0 {
		return nil
	}
	l.marks.inFlight++
	l.marks.pause.deadline = now + pauseMarks
	l.wheel.arm(&l.marks.pause)
	return &call{cmd: cmd}
}

// needsMark reports whether the time left of a timer must still be marked.
func (l *loop) needsMark(t *timer, now time.Duration) bool {
	switch t.kind {
	case timerLease:
		if l.leases[ID(t.id)] != t {
			return false // it has ended
		}
	case timerDelay:
		if d := l.expiry.delays[t.id]; d == nil || &d.timer != t {
			return false
		}
	case timerRecall:
		if x := l.recalls.byToken[fence.Token(t.id)]; x == nil || &x.timer != t {
			return false
		}
	}
	switch {
	case t.expiring, t.deadline == never, t.deadline <= now:
		return false
	case l.marks.handOver != nil:
		return l.stale(t, now)
	}
	// Not if it was renewed meanwhile: that restarts its schedule.
	return t.marks&markSchedule > 0 && t.deadline-now <= t.span>>(t.marks&markSchedule)
}

// stale reports whether a lease was not renewed for a third of its TTL, or not
// in this leadership: then its time left is marked at a hand-over.
func (l *loop) stale(t *timer, now time.Duration) bool {
	return t.deadline <= later(l.ledSince, t.span) || t.deadline-now < t.span-t.span/3
}

// handOver prepares for the leadership to be handed over, or, when leaving is
// nil, for it to go on.
func (l *loop) handOver(leaving chan<- struct{}) {
	l.marks.handOver = leaving
	if leaving == nil || !l.m.store.Level().Supports(&machine.Mark{}) {
		return
	}
	now := l.now()
	add := func(t *timer) {
		if len(l.marks.queue) < maxHandOver && !t.expiring && t.deadline != never && l.stale(t, now) {
			l.marks.queue = append(l.marks.queue, t)
		}
	}
	for _, t := range l.leases {
		add(t)
	}
	for _, d := range l.expiry.delays {
		add(&d.timer)
	}
	for _, x := range l.recalls.byToken {
		add(&x.timer)
	}
}

// signalHandOver lets a hand-over of the leadership proceed once all marks are in the log.
func (m *marks) signalHandOver() {
	if m.handOver != nil && len(m.queue) == 0 && m.inFlight == 0 {
		wake(m.handOver)
		m.handOver = nil
	}
}

// marksCleared answers the renewals whose leases have no marks any more.
func (l *loop) marksCleared(c *call, serving bool) {
	if !serving {
		c.fail(l, &NotLeaderError{Hint: l.hint})
		return
	}
	for _, id := range c.cmd.(*machine.Clear).Leases {
		if t := l.leases[id]; t != nil {
			t.marks = 0
		}
	}
	c.answer(l, &noResult, nil)
}
