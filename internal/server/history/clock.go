package history

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/jonboulle/clockwork"
)

const (
	// minStep is the smallest clock step that is reported. Smaller ones are indistinguishable from
	// scheduling delays.
	minStep = int64(100 * time.Millisecond)
	// minLeadChange is minStep for another member's clock, whose readings arrive with a varying delay.
	minLeadChange = int64(time.Second)
	// settleTime is how long after startup a time service typically corrects the clock.
	settleTime = int64(15 * time.Minute)
)

// stepDetector finds the periods across which a wall clock was stepped. Times in such a period
// occurred twice or never, so the history cannot be trusted for them. It has three sources:
//
//   - the local wall clock moves against the monotonic clock;
//   - a stamp is earlier than the previous one;
//   - the stamps start or stop being ahead of the local clock.
//
// A follower cannot see that its leader's clock fell behind by less than the time since the last
// event, because such stamps look like replication lag.
//
// It is safe for concurrent use.
type stepDetector struct {
	mu     sync.Mutex
	clock  clockwork.Clock // nil until start is called
	epoch  time.Time
	offset int64 // the wall clock minus the monotonic time since epoch
	stamp  int64 // the latest stamp; 0 if there is none
	lead   int64 // how far that stamp was ahead of the local clock; never negative
	last   step
	steps  []Period
}

// step is a jump from one clock reading to another.
type step struct{ from, to int64 }

func (s step) period() Period { return Period{From: min(s.from, s.to), To: max(s.from, s.to)} }

// undoes reports whether s roughly cancels an earlier step, and is too large to be routine.
func (s step) undoes(earlier step) bool {
	size, remainder := s.to-s.from, s.to-s.from+earlier.to-earlier.from
	return abs(size) >= minLeadChange && abs(remainder) < abs(size)/10
}

func abs(n int64) int64 { return max(n, -n) }

func (d *stepDetector) start(clock clockwork.Clock) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.clock, d.epoch = clock, clock.Now()
	d.offset = d.epoch.UnixNano() - int64(clock.Since(d.epoch))
}

// checkClock looks for a step of the local clock.
func (d *stepDetector) checkClock() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.readClock()
}

// readClock is checkClock for a caller that holds the mutex. It returns the wall time.
func (d *stepDetector) readClock() int64 {
	before := int64(d.clock.Since(d.epoch))
	now := d.clock.Now().UnixNano()
	if preempted := int64(d.clock.Since(d.epoch))-before > minStep/4; preempted {
		return now
	}
	expected := d.offset + before
	if abs(now-expected) >= minStep {
		d.add(step{expected, now})
	}
	if expected-now >= minStep && before < settleTime { // the clock has probably been ahead since startup
		d.steps = unionOf(d.steps, []Period{{From: now - before, To: expected}})
	}
	d.offset = now - before
	return now
}

// checkStamp looks for steps when a batch is applied.
func (d *stepDetector) checkStamp(stamp int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.clock == nil {
		return
	}
	previous, previousLead := d.stamp, d.lead
	d.stamp, d.lead = stamp, max(stamp-d.readClock(), 0)
	switch change := d.lead - previousLead; {
	case change >= minLeadChange:
		d.add(step{stamp - change, stamp})
	case change <= -minLeadChange:
		d.add(step{previous, previous + change})
	}
}

// checkOrder reports a step if a time is earlier than one that was recorded before it.
func (d *stepDetector) checkOrder(recorded, next int64) {
	if recorded-next < minStep {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.steps = unionOf(d.steps, []Period{step{recorded, next}.period()})
}

// add records a step. If it undoes the previous one, the clock was wrong for all the time between
// them.
func (d *stepDetector) add(s step) {
	p := s.period()
	if s.undoes(d.last) {
		p, s = p.join(d.last.period()), step{}
	}
	d.steps, d.last = unionOf(d.steps, []Period{p}), s
}

// allSteps returns the steps in m together with those that were detected since startup.
func (d *stepDetector) allSteps(m *meta) []Period {
	d.mu.Lock()
	defer d.mu.Unlock()
	return overlapping(unionOf(m.Steps, d.steps), m.Since, forever)
}

// unionOf returns a new, sorted list that covers the periods of both lists.
func unionOf(a, b []Period) (union []Period) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(p, q Period) int { return cmp.Compare(p.From, q.From) })
	for _, p := range all {
		union = addPeriod(union, p)
	}
	return union
}
