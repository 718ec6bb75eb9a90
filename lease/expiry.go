package lease

import (
	"slices"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

const (
	maxExpiries = 96                    // leases in one expiry command, under a millisecond with the disk: a mass expiry is spread over many
	maxPause    = 10 * time.Millisecond // between batches of a mass expiry
	forgetEvery = 30 * time.Second
	remember    = 10 * time.Minute
)

// expiry is the part of the loop that ends leases that nobody renews and
// lock-delays, and forgets ended things after a time.
type expiry struct {
	lossy  map[ID]struct{} // live leases that have lost holds: their renewals report it
	delays map[uint64]*delayTimer

	due   []ID  // leases whose deadline has passed; propose checks them again
	pause timer // until the next batch of them is ended

	checkpoints []checkpoint
	forgetAt    timer
}

func newExpiry() expiry {
	return expiry{
		lossy: make(map[ID]struct{}), delays: make(map[uint64]*delayTimer),
		pause: timer{kind: timerPause}, forgetAt: timer{kind: timerForget},
	}
}

type delayTimer struct {
	timer
	name string
}

// checkpoint records the revision of the store at a time, so that what ended
// before it can be forgotten.
type checkpoint struct {
	at       time.Duration
	revision uint64
}

func (l *loop) armLease(id ID, ttl, now time.Duration) {
	t := l.leases[id]
	if t == nil {
		t = &timer{kind: timerLease, id: uint64(id), span: ttl}
		l.leases[id] = t
	}
	if deadline := later(now, ttl); deadline != t.deadline || t.marks != 0 || !t.armed() {
		t.deadline, t.marks = deadline, 0
		l.wheel.arm(t)
	}
}

// suspend stops a lease's time while a parked call keeps it alive.
func (l *loop) suspend(id ID) {
	if t := l.leases[id]; t != nil {
		t.deadline = never
		l.wheel.disarm(t)
	}
}

// renewFor moves the deadline of a lease to its TTL after from, unless the
// deadline is later already. It reports false for a lease that is being ended.
func (l *loop) renewFor(t *timer, from time.Duration) bool {
	if t.expiring {
		return false
	}
	// Only the deadline moves; the wheel notices when the old deadline comes.
	if t.deadline = max(t.deadline, later(from, t.span)); !t.marked() || l.noMarks() { // then the log has refused the mark
		t.marks = 0
	}
	return true
}

func (l *loop) armDelay(name string, d machine.Delay, now time.Duration) {
	t := &delayTimer{timer: timer{kind: timerDelay, id: d.ID, span: time.Duration(d.Duration), deadline: later(now, time.Duration(d.Duration))}, name: name}
	if d.Left > 0 {
		t.shorten(time.Duration(d.Left), now)
	}
	l.expiry.delays[d.ID] = t
	l.m.deadlines.set(d.ID, t.deadline)
	l.wheel.arm(&t.timer)
}

func (l *loop) endDelay(id uint64) {
	if t := l.expiry.delays[id]; t != nil {
		l.wheel.disarm(&t.timer)
		delete(l.expiry.delays, id)
		l.m.deadlines.remove(id)
	}
}

// ready reports whether there are leases to end now.
func (e *expiry) ready() bool { return len(e.due) > 0 && !e.pause.armed() }

// expired returns the leases to end in the next batch: those whose deadline has
// passed and was not moved since. From now on their renewals are refused.
func (l *loop) expired() []ID {
	if !l.expiry.ready() {
		return nil
	}
	now := l.now()
	var list []ID
	n := 0
	for ; n < len(l.expiry.due) && len(list) < maxExpiries; n++ {
		t := l.leases[l.expiry.due[n]]
		switch {
		case t == nil: // ended by other means
		case t.expiring || t.deadline <= now:
			t.expiring = true
			list = append(list, l.expiry.due[n])
		case t.deadline != never && !t.armed():
			l.wheel.arm(t)
		}
	}
	l.expiry.due = dropFirst(l.expiry.due, n)
	return list
}

// retryExpiries puts back leases whose end the log has not committed: expired
// checks them again. If the log certainly never will commit it, the leases may
// be renewed until then.
func (l *loop) retryExpiries(list []ID, certain bool) {
	for _, id := range list {
		if t := l.leases[id]; t != nil && certain {
			t.expiring = false
		}
	}
	l.expiry.due = append(list, l.expiry.due...)
}

// forget proposes to drop what ended more than ten minutes ago.
func (l *loop) forget() {
	now := l.now()
	var remembered int
	var revision uint64
	l.m.store.Read(func(s *machine.Machine) { remembered, revision = s.Counts().Remembered, s.Revision() })
	old := -1
	for i, k := range l.expiry.checkpoints {
		if now-k.at >= remember {
			old = i
		}
	}
	if old >= 0 {
		if remembered > 0 {
			l.enqueue(&call{cmd: &machine.Forget{Through: l.expiry.checkpoints[old].revision}})
		}
		l.expiry.checkpoints = slices.Delete(l.expiry.checkpoints, 0, old+1)
	}
	if remembered > 0 {
		l.expiry.checkpoints = append(l.expiry.checkpoints, checkpoint{now, revision})
	}
	l.expiry.forgetAt.deadline = now + forgetEvery
	l.wheel.arm(&l.expiry.forgetAt)
}

// timeLeft is how long a lease lives unless it is renewed.
func (l *loop) timeLeft(id ID) time.Duration {
	t := l.leases[id]
	switch {
	case t == nil || t.expiring:
		return 0
	case t.deadline == never: // kept alive by its parked call
		return t.span
	}
	return max(t.deadline-l.now(), 0)
}
