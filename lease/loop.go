package lease

import (
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// loop is the state of the one goroutine that serves, the one in Run. Other
// goroutines do not touch it: they put inputs into the Manager's inbox.
type loop struct {
	m *Manager

	leading  bool
	everLed  bool
	ledSince time.Duration // when this leadership began
	readAt   uint64        // revision of the store at that time
	term     uint64
	hint     string
	draining bool
	failed   error

	// counts (as of the last batch applied) plus reserved is what the tables
	// would hold if everything pending or in the log were granted.
	counts   machine.Counts
	reserved usage

	wheel   *wheel
	leases  map[ID]*timer // a lease that a parked call keeps alive has the deadline never, and is not in the wheel
	expiry  expiry
	recalls recalls
	marks   marks
	grace   grace
	batches batches
	waiting waitingCalls
	rounds  confirmations

	streams    map[uint32]*Port // ports that have submitted and are not closed, by number
	dirtyPorts []*Port          // ports to wake at the end of this turn
}

func newLoop(m *Manager) *loop {
	l := &loop{m: m, streams: make(map[uint32]*Port)}
	l.reset()
	return l
}

func (l *loop) now() time.Duration { return l.m.now() }

// reset forgets everything that only a leader knows. No timer of the old wheel
// may be touched afterwards.
func (l *loop) reset() {
	l.wheel = newWheel()
	l.leases = make(map[ID]*timer)
	l.expiry = newExpiry()
	l.recalls = newRecalls()
	l.marks = marks{pause: timer{kind: timerPause}, inFlight: l.marks.inFlight}
	l.waiting = newWaitingCalls(l.waiting.serial)
	l.grace = grace{}
	l.m.deadlines.reset()
}

// maxFired bounds the timers that one turn checks.
const maxFired = 1024

// run is the loop.
func (l *loop) run(ctx context.Context) (err error) {
	alarm := l.m.clock.NewTimer(time.Hour)
	defer alarm.Stop()
	var alarmAt time.Duration
	leadership := l.m.log.Leadership()
	observed := l.m.observer != Observer(unobserved{})
	defer func() { l.end(err) }()
	for {
		began := l.now()
		l.m.inbox.process(func(in input) { in.handle(l) })
		l.flushPorts()
		if l.leading {
			l.wheel.advance(began, maxFired, l.fire)
			l.propose()
			l.marks.signalHandOver()
			l.confirm()
		}
		l.flushPorts()
		l.publishLoad()
		if at, ok := l.wheel.next(); ok && l.leading && (at != alarmAt || at <= began) {
			alarm.Reset(max(at-l.now(), 0))
			alarmAt = at
		}
		if observed {
			l.m.observer.Turned(l.now() - began)
		}
		select {
		case <-l.m.inbox.wake:
		case <-alarm.Chan():
			alarmAt = 0
		case change, ok := <-leadership:
			if !ok {
				if err := l.m.log.Err(); err != nil {
					return logFailed(err)
				}
				return nil
			}
			l.lead(change)
		case <-ctx.Done():
			return nil
		}
	}
}

// fire acts on a timer whose time has come.
func (l *loop) fire(t *timer) {
	if t.deadline > l.now() {
		l.queueMark(t)
		return
	}
	switch t.kind {
	case timerLease:
		l.expiry.due = append(l.expiry.due, ID(t.id))
	case timerDelay:
		if d := l.expiry.delays[t.id]; d != nil {
			l.endDelay(t.id)
			l.enqueue(&call{cmd: &machine.EndDelay{Name: d.name, Delay: t.id}})
		}
	case timerRecall:
		if x := l.recalls.byToken[fence.Token(t.id)]; x != nil {
			l.enqueue(&call{cmd: &machine.EndRecall{Token: x.token(), Recall: x.ID, Term: l.term}})
		}
	case timerWait:
		if c := l.waiting.bounded[t.id]; c != nil {
			delete(l.waiting.bounded, t.id)
			l.waiting.ending = append(l.waiting.ending, c)
		}
	case timerForget:
		l.forget()
	case timerGrace:
		l.recordGrace()
	case timerPause: // propose goes on with the rest
	}
}

// servingErr says why the node cannot serve now; nil when it can.
func (l *loop) servingErr() error {
	switch {
	case l.failed != nil:
		return l.failed
	case !l.leading:
		return &NotLeaderError{Hint: l.hint}
	}
	return nil
}

// publishLeadership makes a change of leadership visible to Status.
func (l *loop) publishLeadership() {
	l.m.leadership.Store(&Leadership{Leader: l.leading, Term: l.term, Hint: l.hint})
}

// publishLoad updates Pending and LongestWait.
func (l *loop) publishLoad() {
	l.m.queued.Store(int64(len(l.batches.pending)))
	l.m.longest.Store(int64(l.waiting.oldest()))
}

// end answers every caller once the loop is over.
func (l *loop) end(err error) {
	inbox := l.m.inbox.close()
	answer := error(ErrStopping)
	if err != nil {
		answer = err
	}
	l.failed, l.leading = answer, false
	l.publishLeadership()
	l.publishLoad()
	for _, in := range inbox {
		in.handle(l)
	}
	for _, f := range l.batches.inFlight {
		for _, c := range f.calls {
			c.fail(l, fmt.Errorf("%w: %w", ErrOutcomeUnknown, answer))
		}
	}
	l.failAll(answer)
	l.flushPorts()
	close(l.m.ended)
}

type drain struct{}

func (drain) handle(l *loop) {
	l.draining = true
	for _, c := range l.waiting.parked {
		l.wheel.disarm(c.extras().wait)
		// Until the end only a restarted server, which gives full TTLs, may end the
		// lease of a waiter.
		if c.key.lease == 0 {
			l.suspend(c.extras().leaseID)
		}
		c.fail(l, ErrStopping)
	}
	l.waiting = newWaitingCalls(l.waiting.serial)
}
