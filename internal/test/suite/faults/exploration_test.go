//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// exploration runs one seed against real servers. A test adds workloads and injects faults, and
// the workloads' checkers detect violated guarantees.
type exploration struct {
	t         *testing.T
	seed      uint64
	rng       *rand.Rand
	workloads []workload
}

// workload is a set of running clients and their checkers. Any of the functions may be nil.
type workload struct {
	name     string
	progress func() int // counts operations; must keep increasing after faults
	monitor  func()     // checks invariants while random faults are injected
	finish   func()     // stops the clients and checks their results
}

// fault is an injectable failure. inject causes it, calls hold, which blocks for the fault's
// duration, and then repairs it.
type fault struct {
	name   string
	inject func(r *rand.Rand, hold func())
}

// runExploration calls play for each seed, and then finishes the workloads that play added.
func runExploration(t *testing.T, play func(t *testing.T, x *exploration)) {
	runSeeds(t, 1, func(t *testing.T, seed uint64) {
		x := newExploration(t, seed)
		play(t, x)
		x.finish()
	})
}

func newExploration(t *testing.T, seed uint64) *exploration {
	return &exploration{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0))}
}

// add adds workloads and waits until they make progress.
func (x *exploration) add(workloads ...workload) {
	x.t.Helper()
	x.workloads = append(x.workloads, workloads...)
	x.awaitProgress()
}

// inject injects a fault, repairs it immediately, and waits for the workloads to recover.
func (x *exploration) inject(f fault) {
	x.t.Helper()
	x.t.Logf("%s %s", time.Now().Format("15:04:05.000"), f.name)
	f.inject(x.rng, func() {})
	x.awaitProgress()
}

// injectAtRandom injects faults for 20 s while the monitors run. Faults from the same list run
// one at a time; faults from different lists overlap.
func (x *exploration) injectAtRandom(lists ...[]fault) {
	until := time.Now().Add(20 * time.Second)
	running := func() bool { return time.Now().Before(until) && !x.t.Failed() }
	var group sync.WaitGroup
	for n, faults := range lists {
		group.Go(func() {
			r, counts := rand.New(rand.NewPCG(x.seed, uint64(n+1))), map[string]int{}
			for running() {
				time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
				span := 50*time.Millisecond + time.Duration(r.Int64N(int64(time.Second)))
				if r.IntN(4) == 0 { // longer than most TTLs
					span *= 3
				}
				f := pick(r, faults...)
				f.inject(r, func() { time.Sleep(span) })
				counts[f.name]++
			}
			x.t.Logf("injected %v", counts)
		})
	}
	for _, w := range x.workloads {
		group.Go(func() {
			for w.monitor != nil && running() {
				w.monitor()
				time.Sleep(200 * time.Millisecond)
			}
		})
	}
	group.Wait()
}

// finish waits until the workloads make progress, then stops and checks them in the order in
// which they were added.
func (x *exploration) finish() {
	x.t.Helper()
	x.awaitProgress()
	for _, w := range x.workloads {
		if w.progress != nil {
			x.t.Logf("%s: %d", w.name, w.progress())
		}
		if w.finish != nil {
			w.finish()
		}
	}
	x.workloads = nil
}

func (x *exploration) awaitProgress() {
	x.t.Helper()
	for _, w := range x.workloads {
		if w.progress != nil {
			before := w.progress()
			process.Await(x.t, "more "+w.name, func() bool { return w.progress() > before })
		}
	}
}

// runSeeds runs a subtest for each seed and stops at the first failure.
func runSeeds(t *testing.T, smallest int, play func(t *testing.T, seed uint64)) {
	t.Parallel()
	for seed := range explore.Seeds(t, smallest) {
		if !t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { play(t, seed) }) {
			t.Log("a seed determines the faults but not their timing, so reproducing this failure may take several runs")
		}
	}
}

// startGoroutines calls run in n goroutines. Calling stop, or the end of the test, cancels
// their context and waits for them.
func startGoroutines(t testing.TB, n int, run func(ctx context.Context, worker int)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for worker := range n {
		group.Go(func() { run(ctx, worker) })
	}
	stop = func() {
		cancel()
		group.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// pick returns one of the choices at random.
func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }
