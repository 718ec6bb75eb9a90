package lease

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/lease/machine"
)

// turnDriver drives a loop manually on a log that applies immediately. It records the longest
// time that the loop spent on one input or step, and that the machine spent on one batch.
type turnDriver struct {
	l       *loop
	clock   *clockwork.FakeClock
	store   *Store
	applied time.Duration // time spent in the machine during the current step
	turn    time.Duration // the longest
	what    string
	apply   time.Duration // the longest
}

func (s *turnDriver) Propose(b machine.Batch, done func(machine.Outcome, error)) {
	b.Term = 1
	began := time.Now()
	out := s.store.Apply(b)
	took := time.Since(began)
	s.applied += took
	s.apply = max(s.apply, took)
	done(out, nil)
}

func (s *turnDriver) Confirm(_ uint64, done func(error)) { done(nil) }
func (s *turnDriver) Leadership() <-chan Leadership      { return nil }
func (s *turnDriver) Err() error                         { return nil }
func (s *turnDriver) Close() error                       { return nil }

func newTurnDriver(b *testing.B) *turnDriver {
	s := &turnDriver{clock: clockwork.NewFakeClock(), store: NewStore(0)}
	m, err := New(Config{Clock: s.clock, Log: s, Store: s.store})
	if err != nil {
		b.Fatal(err)
	}
	s.l = newLoop(m)
	s.l.changeLeadership(Leadership{Leader: true, Term: 1})
	return s
}

func (s *turnDriver) step(what string, fn func()) {
	s.applied = 0
	began := time.Now()
	fn()
	if took := time.Since(began) - s.applied; took > s.turn {
		s.turn, s.what = took, what
	}
}

// work runs the loop's turns until nothing is left to do.
func (s *turnDriver) work() {
	l := s.l
	for {
		l.m.inbox.process(func(in input) { s.step(fmt.Sprintf("%T", in), func() { in.handle(l) }) })
		s.step("timers", func() { l.wheel.advance(l.now(), maxFired, l.fire) })
		s.step("propose", l.propose)
		s.step("confirm", l.confirm)
		l.flushPorts()
		select {
		case <-l.m.inbox.wake:
			continue
		default:
		}
		if at, ok := l.wheel.next(); !ok || at > l.now() {
			return
		}
	}
}

func (s *turnDriver) submit(b *testing.B, op Operation) chan Reply {
	t, err := op.task(s.l.m)
	if err != nil {
		b.Fatal(err)
	}
	c := make(chan Reply, 1)
	t.from().done = c
	s.l.m.inbox.put(t)
	return c
}

// BenchmarkLongestTurn measures the longest time for which one input, or one
// step of a turn, blocks the loop or the machine, with n waiters or holders. It
// must not grow with n.
func BenchmarkLongestTurn(b *testing.B) {
	actor := func(i int) string { return fmt.Sprint("actor", i) }
	scenarios := []struct {
		name string
		run  func(b *testing.B, s *turnDriver, n int)
	}{
		{"waiters with actors", func(b *testing.B, s *turnDriver, n int) {
			s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour, Actor: "holder"})
			s.submit(b, &AcquireRequest{Names: []string{"b"}, TTL: time.Hour, Actor: actor(0)})
			s.work()
			for i := range n {
				s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour, Wait: WaitForever, Actor: actor(i)})
				s.work()
			}
			for i := range 200 { // their deadlock cycle closes at the end of the queue, or nowhere
				s.submit(b, &AcquireRequest{Names: []string{"b"}, TTL: time.Hour, Wait: WaitForever, Actor: "holder"})
				s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour, Wait: WaitForever, Actor: fmt.Sprint("new", i)})
				s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour})
				s.work()
			}
		}},
		{"bounded waits that end together", func(b *testing.B, s *turnDriver, n int) {
			s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour})
			for range n {
				s.submit(b, &AcquireRequest{Names: []string{"a"}, TTL: time.Hour, Wait: time.Minute})
			}
			s.work()
			s.clock.Advance(time.Minute + 2*tick)
			s.work()
			if w := s.l.m.Status().Waiters; w != 0 {
				b.Fatalf("%d wait", w)
			}
		}},
		{"shared holders lost together", func(b *testing.B, s *turnDriver, n int) {
			for range n {
				s.submit(b, &AcquireRequest{Names: []string{"a"}, Mode: machine.Shared, TTL: time.Minute, LockDelay: time.Minute})
			}
			s.work()
			for s.l.m.Status().Holds > 0 || s.l.m.Status().Locks > 0 {
				s.clock.Advance(time.Minute / 4)
				for range n/maxExpiries + 2 {
					s.work()
					s.clock.Advance(maxPause)
				}
			}
		}},
		{"a lease of many holds", func(b *testing.B, s *turnDriver, n int) {
			s.submit(b, &GrantLeaseRequest{TTL: time.Hour})
			s.work()
			for i := range n {
				s.submit(b, &AcquireRequest{Lease: 1, Request: RequestID(i + 1), LowestOpen: 1, Names: []string{fmt.Sprint(i)}})
			}
			s.work()
			for i := range 200 {
				s.submit(b, &LeaseRequest{Lease: 1})
				s.submit(b, &KeepAliveRequest{Leases: []ID{1}})
				s.submit(b, &ForceReleaseRequest{Name: fmt.Sprint(i)})
				s.work()
			}
		}},
	}
	for _, scenario := range scenarios {
		for _, n := range []int{1_000, 10_000, 100_000} {
			b.Run(fmt.Sprint(scenario.name, "/", n), func(b *testing.B) {
				defer debug.SetGCPercent(debug.SetGCPercent(-1)) // its pauses are not the loop's
				for b.Loop() {
					b.StopTimer()
					runtime.GC()
					s := newTurnDriver(b)
					b.StartTimer()
					scenario.run(b, s, n)
					b.ReportMetric(float64(s.turn.Microseconds()), "max-µs/turn")
					b.ReportMetric(float64(s.apply.Microseconds()), "max-µs/apply")
					b.Logf("the longest step is %s", s.what)
				}
			})
		}
	}
}
