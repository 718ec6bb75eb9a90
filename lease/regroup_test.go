package lease

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// slowLog takes a fixed time for each batch.
type slowLog struct {
	*MemoryLog
	commit time.Duration
}

func (l *slowLog) Propose(b machine.Batch, done func(machine.Outcome, error)) {
	time.AfterFunc(l.commit, func() { l.MemoryLog.Propose(b, done) })
}

// callInTurn lets callers take 100 locks each, with a pause before each, and returns their longest call in the steady state.
func callInTurn(r *rig, callers int, pause time.Duration) (longest time.Duration) {
	var mu sync.Mutex
	var group sync.WaitGroup
	for caller := range callers {
		group.Go(func() {
			time.Sleep(time.Duration(caller) * time.Microsecond)
			for n := range 100 {
				time.Sleep(pause)
				took := timeGrant(r, fmt.Sprint(caller, "/", n))
				mu.Lock()
				if n >= 80 && n < 90 {
					longest = max(longest, took)
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	return longest
}

func timeGrant(r *rig, name string) time.Duration {
	began := time.Now()
	if _, err := r.acquireImplicit(name, time.Hour, 0, 0); err != nil {
		r.t.Error(err)
	}
	return time.Since(began)
}

func withSlowLog(t *testing.T, commit time.Duration, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		store := NewStore(0)
		r := start(t, store, &slowLog{NewMemoryLog(store), commit})
		defer r.stop()
		test(t, r)
	})
}

// TestReturningCallersShareABatch checks that a call takes one commit and not two, unless a pause would cost too much.
func TestReturningCallersShareABatch(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct {
		callers             int
		commit, pause, want time.Duration
	}{
		{1, 4 * ms, ms, 4 * ms},
		{2, 4 * ms, ms, 4 * ms},
		{50, 4 * ms, ms, 4 * ms},
		{2, 4 * ms, 3 * ms, 5 * ms},       // they return too late
		{2, ms / 2, ms / 10, ms * 9 / 10}, // the commit is too fast
	} {
		withSlowLog(t, test.commit, func(t *testing.T, r *rig) {
			if took := callInTurn(r, test.callers, test.pause); took != test.want {
				t.Errorf("%+v: a call took %v", test, took)
			}
		})
	}
}

// busyPort is a client with one worker.
type busyPort struct{ *Port }

// newBusyPort returns a port that has the highest credit, and has just had a reply.
func newBusyPort(r *rig) busyPort {
	p := busyPort{r.NewPort(10, NewShare(10, 10))}
	for range 2 * maxCredit {
		p.acquire()
	}
	return p
}

func (p busyPort) acquire() {
	p.do(&AcquireRequest{Names: []string{"busy"}, Mode: machine.Shared, TTL: time.Hour})
}

func (p busyPort) do(op Operation) {
	b := p.Batch(1)
	b.Add(1, op)
	p.Submit(b)
	<-p.Ready()
	list, _ := p.Take(nil, nil)
	p.Sent(list)
}

// TestPauseForCallersEnds checks what other calls pay when a port's callers stop returning.
func TestPauseForCallersEnds(t *testing.T) {
	for commit, pause := range map[time.Duration]time.Duration{4 * time.Millisecond: 2 * time.Millisecond, time.Second: maxRegroupPause} {
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			p := newBusyPort(r)
			for i, want := range []time.Duration{commit + pause, commit + pause, commit} {
				if took := timeGrant(r, fmt.Sprint(i)); took != want {
					t.Errorf("with commits of %v, call %d took %v, want %v", commit, i, took, want)
				}
				p.acquire()
			}
			if got := r.BatchPauses(); got != 2 {
				t.Errorf("%d pauses were counted, want 2", got)
			}
		})
	}
}

// grantTogether sends n acquisitions in one message, and waits for all replies.
func grantTogether(p *Port, n int) {
	b := p.Batch(n)
	for i := range n {
		b.Add(uint64(i+1), &AcquireRequest{Names: []string{"together"}, Mode: machine.Shared, TTL: time.Hour})
	}
	p.Submit(b)
	for n > 0 {
		<-p.Ready()
		list, _ := p.Take(nil, nil)
		n -= len(list)
		p.Sent(list)
	}
}

func TestFullBatchDoesNotPause(t *testing.T) {
	const commit = 4 * time.Millisecond
	for size, want := range map[int]time.Duration{maxBatch - 1: commit + commit/2, maxBatch: commit} {
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			newBusyPort(r)
			began := time.Now()
			grantTogether(r.NewPort(maxBatch, NewShare(maxBatch, maxBatch)), size)
			if took := time.Since(began); took != want {
				t.Errorf("%d calls took %v, want %v", size, took, want)
			}
		})
	}
}

// TestPortIsReliableIfMostCallersReturn lets only some of eight callers return after every other batch.
func TestPortIsReliableIfMostCallersReturn(t *testing.T) {
	const commit = 4 * time.Millisecond
	for returning, want := range map[int]time.Duration{6: commit + commit/2, 5: commit} {
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			p := r.NewPort(10, NewShare(10, 10))
			for range maxCredit {
				grantTogether(p, 8)
				grantTogether(p, returning)
			}
			if took := timeGrant(r, "other"); took != want {
				t.Errorf("if %d callers return, another's call took %v, want %v", returning, took, want)
			}
		})
	}
}

// TestPauseAwaitsOnlyReliablePorts checks that a busy worker does not wait for another client's callers.
func TestPauseAwaitsOnlyReliablePorts(t *testing.T) {
	const commit, away = 4 * time.Millisecond, 100 * time.Microsecond
	withSlowLog(t, commit, func(t *testing.T, r *rig) {
		p := newBusyPort(r)
		for i := range 20 {
			other := background(func() (time.Duration, error) { return timeGrant(r, fmt.Sprint(i)), nil })
			time.Sleep(away)
			p.acquire()
			if took := (<-other).value; took != away+commit {
				t.Errorf("call %d took %v, want %v", i, took, away+commit)
			}
			began := time.Now()
			p.acquire()
			if took := time.Since(began); took != commit {
				t.Errorf("the worker's call %d took %v, want %v", i, took, commit)
			}
		}
	})
}

// TestTimersEndThePause lets a timer fire one tick into a pause.
func TestTimersEndThePause(t *testing.T) {
	const short = 200 * time.Millisecond
	for name, test := range map[string]struct {
		firesAfter time.Duration
		request    AcquireRequest
	}{
		"expiry":            {short, AcquireRequest{TTL: short}},
		"minimum hold time": {short, AcquireRequest{TTL: time.Hour, AtLeast: short}},
		"mark":              {time.Second, AcquireRequest{TTL: time.Hour, AtMost: 10 * time.Second}},
	} {
		commit := test.firesAfter - tick
		test.request.Names = []string{"timed"}
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			p := newBusyPort(r)
			p.do(&test.request)
			p.acquire()
			if took := timeGrant(r, "other"); took != tick+commit {
				t.Errorf("%s: the batch was held back for %v, want %v", name, took-commit, tick)
			}
		})
	}
}

// TestWaitTimeoutEndsThePause is TestTimersEndThePause for a request whose reply comes later.
func TestWaitTimeoutEndsThePause(t *testing.T) {
	const commit = 100 * time.Millisecond
	withSlowLog(t, commit, func(t *testing.T, r *rig) {
		p := newBusyPort(r)
		background(func() (Hold, error) { return r.acquireImplicit("busy", time.Hour, 2*commit+tick, 0) })
		p.acquire()
		p.acquire()
		if took := timeGrant(r, "other"); took != tick+commit {
			t.Errorf("the batch was held back for %v, want %v", took-commit, tick)
		}
	})
}

func TestStallDoesNotLengthenThePause(t *testing.T) {
	const commit = 4 * time.Millisecond
	withSlowLog(t, commit, func(t *testing.T, r *rig) {
		p, log := newBusyPort(r), r.log.(*slowLog)
		log.commit = 10 * commit
		p.acquire()
		log.commit = commit
		if took := timeGrant(r, "other"); took != commit/2+commit {
			t.Errorf("the batch was held back for %v, want %v", took-commit, commit/2)
		}
	})
}

// TestFreeingStepEndsThePause revokes a large lease in the batch before a pause.
func TestFreeingStepEndsThePause(t *testing.T) {
	const commit = 4 * time.Millisecond
	withSlowLog(t, commit, func(t *testing.T, r *rig) {
		id := r.mustGrantLease(time.Hour)
		for n := range 2 * machine.StepLocks {
			r.mustAcquire(AcquireRequest{Lease: id, Request: RequestID(n + 1), Names: []string{fmt.Sprint(n)}})
		}
		p := newBusyPort(r)
		background(func() (any, error) { return nil, r.RevokeLease(t.Context(), id, "operator") })
		other := background(func() (time.Duration, error) { time.Sleep(commit / 2); return timeGrant(r, "other"), nil })
		p.acquire()
		if took, want := (<-other).value, commit/2+commit; took != want {
			t.Errorf("a call in the step's batch took %v, want %v", took, want)
		}
	})
}

// TestOtherLoadsRarelyPause checks that calls which follow a reply only by chance are not taken for returns.
func TestOtherLoadsRarelyPause(t *testing.T) {
	const commit, calls = 4 * time.Millisecond, 2000
	for _, perCommit := range []float64{0.5, 1.5, 7} {
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			random := rand.New(rand.NewPCG(1, 0))
			var group sync.WaitGroup
			for n := range calls {
				time.Sleep(time.Duration(random.ExpFloat64() / perCommit * float64(commit)))
				group.Go(func() { timeGrant(r, fmt.Sprint(n)) })
			}
			group.Wait()
			if got := r.BatchPauses(); got > 0 {
				t.Errorf("%v independent arrivals per commit caused %d pauses", perCommit, got)
			}
		})
	}
	for _, workers := range []int{1, 2, 8, 64} {
		withSlowLog(t, commit, func(t *testing.T, r *rig) {
			var group sync.WaitGroup
			for worker := range workers {
				group.Go(func() {
					random := rand.New(rand.NewPCG(uint64(worker), 0))
					for range calls / workers {
						hold := r.hold(fmt.Sprint(worker), time.Hour, 0)
						time.Sleep(commit + time.Duration(random.Int64N(int64(4*commit))))
						r.release(hold)
					}
				})
			}
			group.Wait()
			if got := r.BatchPauses(); got > calls/100 {
				t.Errorf("%d workers with long holds caused %d pauses in %d pairs", workers, got, calls)
			}
		})
	}
}
