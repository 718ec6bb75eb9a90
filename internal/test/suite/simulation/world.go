// Package simulation is a deterministic simulation of distlock. It runs the real lease manager and
// state machine on one, three or five replicas, in virtual time, with a simulated log, network and
// clocks. The simulated clients follow the rules of package client. A seed determines
// everything: the order of requests, which messages are lost or delayed, which nodes crash,
// pause or are partitioned, and which clocks drift or jump. Package invariants verifies the
// resulting history.
//
// A single scheduler goroutine runs one task at a time and then uses testing/synctest to wait
// until all other goroutines are blocked. Goroutine scheduling therefore cannot affect the
// result, and a seed replays exactly.
package simulation

import (
	"cmp"
	"container/heap"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/drift"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
)

// World is one simulated run.
type World struct {
	seed      uint64
	history   *invariants.History
	faultFree bool // the run has no faults, so that it measures expiry lag

	mu    sync.Mutex
	queue queue
	begin time.Time
	// quiet is set once the faults have ended, and closing once clients must stop starting
	// new operations.
	quiet, closing bool

	cluster *cluster
	clients []*client
	Steps   int

	unnamed   sync.Map // see isUnnamed
	claimEnds sync.Map // see recordClaimEnd

	batchPauses atomic.Uint64 // of the managers that have stopped
}

// A run has three phases: faults are injected, clients finish their operations, and whatever
// they left behind expires.
const (
	faultsFor = 20 * time.Second
	settleFor = 5 * time.Second
	expireFor = 8 * time.Second

	settleAtMost = 120 // seconds to wait for the last client to finish
)

// Size selects the number of nodes in a run.
type Size int

const (
	OneOrThree Size = iota // the seed decides
	Five                   // adds ring and bridge partitions, and membership changes
)

// Run simulates a seed. It must be called inside a synctest bubble.
func Run(seed uint64, size Size) *World {
	w := &World{seed: seed, begin: time.Now()}
	r := w.rng(1)
	w.faultFree = r.IntN(8) == 0
	w.history = &invariants.History{Lag: 25 * time.Millisecond, Heal: 2*maxElectionTimeout + maxTTL*11/10 + time.Second}
	if !w.faultFree {
		w.history.Lag += 2 * slowDisk
	}
	s := randomSetup(r, size)
	w.history.Rate, w.history.Postponement = s.drift, lease.MaxPostponement
	w.cluster = newCluster(w)
	w.cluster.startNodes(s.nodes, s.server)
	for i := range 3 + r.IntN(4) {
		c := newClient(w, i, s.client())
		w.clients = append(w.clients, c)
		go c.run()
	}
	closing, revoking := newClient(w, 97, 1), newClient(w, 98, 1)
	w.clients = append(w.clients, closing, revoking)
	go closing.runClosures()
	go revoking.runBulkRevocations()
	if seed%4 == 1 {
		w.startBusyWorkers()
	}
	if seed%4 == 2 {
		w.startCrashingWaiters()
	}
	synctest.Wait()
	if !w.faultFree {
		w.cluster.scheduleFaults(r)
	}
	w.advance(faultsFor)
	w.cluster.heal()
	w.record(invariants.Event{Kind: invariants.Healed})
	w.mu.Lock()
	w.quiet = true
	w.mu.Unlock()
	probe := newClient(w, 99, 1)
	w.clients = append(w.clients, probe)
	go probe.probe()
	synctest.Wait()
	w.advance(faultsFor + settleFor)
	w.mu.Lock()
	w.closing = true
	w.mu.Unlock()
	for range settleAtMost {
		if !w.busy() {
			break
		}
		w.advance(w.time() + time.Second)
	}
	w.advance(w.time() + expireFor)
	w.history.End = w.time()
	w.cluster.stop()
	w.finish()
	return w
}

// setup is a run's node count and the functions that choose its clock rates.
type setup struct {
	nodes          int
	server, client func() float64
	drift          float64 // of the servers' clocks, for the checker
}

// randomSetup chooses a setup with one of three kinds of drift: slewed server clocks, slewed
// client clocks, or the slowest client clocks against the fastest server clocks.
func randomSetup(r *rand.Rand, size Size) setup {
	always := func(rate float64) func() float64 { return func() float64 { return rate } }
	slewed := func() float64 { return drift.Slow + r.Float64()*(drift.Fast-drift.Slow) }
	s := setup{nodes: 3, server: slewed, client: always(1), drift: 1/drift.Slow - 1 + 1e-4}
	if r.IntN(3) == 0 {
		s.nodes = 1
	}
	if size == Five {
		s.nodes = 5
	}
	switch r.IntN(3) {
	case 0:
		s.server, s.client = always(drift.Fast), always(drift.Slow)
	case 1:
		s.server, s.client, s.drift = always(1), slewed, 0
	}
	return s
}

// Virtual returns the run's length in virtual time.
func (w *World) Virtual() time.Duration { return w.time() }

// busy reports whether any client is still running.
func (w *World) busy() bool {
	for _, c := range w.clients {
		select {
		case <-c.done:
		default:
			return true
		}
	}
	return false
}

// finish kills the clients that are still running. Each of them already counts as a violation.
func (w *World) finish() {
	for _, c := range w.clients {
		c.kill()
	}
	w.mu.Lock()
	w.queue = nil
	w.mu.Unlock()
	synctest.Wait()
}

// Check returns the invariant violations of the run, including any state left in the store at
// the end.
func (w *World) Check() []invariants.Violation {
	return append(invariants.All(w.history), w.cluster.leftovers...)
}

// Digest returns a hash of the history. Two runs of the same seed have the same digest.
func (w *World) Digest() uint64 {
	list := w.lines()
	sum := fnv.New64a()
	for _, l := range list {
		fmt.Fprintln(sum, l)
	}
	return sum.Sum64()
}

func (w *World) lines() []string {
	var list []string
	for _, e := range w.history.Events() {
		list = append(list, fmt.Sprintf("%14d %3d %v", e.At, e.Kind, e))
	}
	slices.Sort(list)
	return list
}

// Story formats the last n events up to the given time.
func (w *World) Story(until time.Duration, n int) string {
	var list []string
	for _, e := range w.history.Events() {
		if e.At <= until {
			list = append(list, e.String())
		}
	}
	return strings.Join(list[max(0, len(list)-n):], "\n")
}

// rng returns an independent random source for the given key parts, so that the order in which
// goroutines draw numbers does not matter.
func (w *World) rng(parts ...uint64) *rand.Rand {
	sum := uint64(14695981039346656037)
	for _, p := range parts {
		sum = (sum ^ p) * 1099511628211
		sum ^= sum >> 29
	}
	return rand.New(rand.NewPCG(w.seed, sum))
}

// id returns the ID of a client's nth request.
func (w *World) id(client int, n uint64) uint64 { return uint64(client+1)<<32 | n }

func (w *World) record(e invariants.Event) {
	if e.At == 0 {
		e.At = w.time()
	}
	w.history.Add(e)
}

// note adds a human-readable note to the history.
func (w *World) note(node int, format string, args ...any) {
	w.record(invariants.Event{Kind: invariants.Noted, Who: node, Cause: fmt.Sprintf(format, args...)})
}

// time returns the virtual time since the start of the run.
func (w *World) time() time.Duration { return time.Since(w.begin) }

// task is a function that the scheduler runs at a given virtual time.
type task struct {
	at  time.Duration
	key uint64 // breaks ties regardless of the order of scheduling
	fn  func() bool
}

type queue []task

func (q queue) Len() int { return len(q) }
func (q queue) Less(i, j int) bool {
	if c := cmp.Compare(q[i].at, q[j].at); c != 0 {
		return c < 0
	}
	return q[i].key < q[j].key
}
func (q queue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *queue) Push(x any)   { *q = append(*q, x.(task)) }
func (q *queue) Pop() any {
	old := *q
	x := old[len(old)-1]
	old[len(old)-1] = task{}
	*q = old[:len(old)-1]
	return x
}

// after schedules fn to run after d. fn returns false if it did nothing that another goroutine
// could react to.
func (w *World) after(d time.Duration, key uint64, fn func() bool) {
	h := task{w.time() + max(d, 1), key, fn}
	w.mu.Lock()
	heap.Push(&w.queue, h)
	w.mu.Unlock()
}

// advance runs all tasks that are due up to the given time.
func (w *World) advance(until time.Duration) {
	for {
		next := until
		w.mu.Lock()
		due := len(w.queue) > 0 && w.queue[0].at <= until
		if due {
			next = w.queue[0].at
		}
		w.mu.Unlock()
		time.Sleep(next - w.time())
		if !due {
			return
		}
		w.mu.Lock()
		h := heap.Pop(&w.queue).(task)
		w.mu.Unlock()
		if h.fn() {
			w.Steps++
			synctest.Wait()
		}
	}
}
