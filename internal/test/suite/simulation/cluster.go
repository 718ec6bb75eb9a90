package simulation

import (
	"bytes"
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

const (
	minElectionTimeout = 150 * time.Millisecond
	maxElectionTimeout = 600 * time.Millisecond
	slowDisk           = 150 * time.Millisecond
)

// cluster models consensus from a global point of view: there is one sequence of committed
// entries and at most one leader per term. Nodes learn about changes with a delay. Only the
// scheduler goroutine accesses it.
type cluster struct {
	w       *World
	nodes   []*node
	entries []entry // committed; the first has index 1
	term    uint64
	leader  *node
	rng     *rand.Rand
	seen    uint64 // number of entries whose events are in the history
	healing bool

	shape            *nettest.Shape // the current ring or bridge partition, or nil
	positions        []int          // each node's position in shape
	overlapCounts    map[string]int // see countInOverlap
	halfEnded        int            // leases that were freed in steps
	replacingRecalls int

	ending        map[lease.ID]machine.Remains // after the last entry that is in the history
	freeingCounts map[string]int               // see checkFreeing
	closureCounts map[string]int               // see publishClosure and countUnclaimed

	guard     fence.Memory           // protects the resource behind the locks
	leftovers []invariants.Violation // violations that the history does not show; guarded by w.mu
}

type entry struct {
	term    uint64
	data    []byte
	outcome machine.Outcome
}

// node is a replica. Every entry that it has applied counts as durable.
type node struct {
	w     *World
	c     *cluster
	id    int
	clock *clock
	rng   *rand.Rand

	up, paused, partitioned bool
	incarnation             atomic.Int64 // incremented on every start and crash
	deferred                []func() bool
	slow                    bool // its disk is slow
	nonvoter                bool // it was removed, and has not been promoted since

	// These fields belong to the current incarnation.
	store   *lease.Store
	manager *lease.Manager
	log     *log
	stop    context.CancelFunc
	ended   chan struct{}
	applied uint64

	snapshot      []byte
	snapshotIndex uint64
}

// nodeAddress is the format of a leader hint.
const nodeAddress = "10.0.0.%d:50051"

func (n *node) address() string { return fmt.Sprintf(nodeAddress, n.id) }

func newCluster(w *World) *cluster {
	return &cluster{
		w: w, rng: w.rng(2), ending: map[lease.ID]machine.Remains{},
		overlapCounts: map[string]int{}, freeingCounts: map[string]int{}, closureCounts: map[string]int{},
	}
}

// startNodes starts n nodes and elects the first.
func (c *cluster) startNodes(n int, rate func() float64) {
	for i := range n {
		x := &node{w: c.w, c: c, id: i, rng: c.w.rng(3, uint64(i))}
		x.clock = newClock(c.w, x, rate())
		c.nodes = append(c.nodes, x)
		x.start()
	}
	c.elect(c.nodes[0])
}

// after is like World.after for a task on this node. The task is dropped if the node crashes,
// and delayed while the node is paused.
func (n *node) after(d time.Duration, key uint64, fn func() bool) {
	life := n.incarnation.Load()
	var run func() bool
	run = func() bool {
		switch {
		case n.incarnation.Load() != life || !n.up:
			return false
		case n.paused:
			n.deferred = append(n.deferred, run)
			return false
		}
		return fn()
	}
	n.w.after(d, key, run)
}

func (n *node) start() {
	n.w.note(n.id, "starts")
	n.incarnation.Add(1)
	n.up, n.paused = true, false
	n.store, n.applied = lease.NewStore(0), 0
	durable := n.log.durable()
	if n.snapshot != nil && n.snapshotIndex <= durable && n.rng.IntN(4) > 0 {
		m, err := machine.Restore(bytes.NewReader(n.snapshot).Read)
		if err != nil {
			panic(fmt.Sprintf("seed %d: failed to read a snapshot: %v", n.w.seed, err))
		}
		n.store.Restore(m)
		n.applied = n.snapshotIndex
	}
	n.catchUp(durable)
	n.log = &log{n: n, leadership: make(chan lease.Leadership, 1024)}
	n.log.applied = n.applied
	manager, err := lease.New(lease.Config{Clock: n.clock, Log: n.log, Store: n.store, Overlap: 1 + n.rng.IntN(4)})
	if err != nil {
		panic(err)
	}
	n.manager = manager
	ctx, cancel := context.WithCancel(context.Background())
	n.stop, n.ended = cancel, make(chan struct{})
	go func(ended chan struct{}) {
		manager.Run(ctx)
		n.w.batchPauses.Add(manager.BatchPauses())
		close(ended)
	}(n.ended)
}

// crash stops the node and discards everything that is not on disk.
func (n *node) crash() {
	if !n.up {
		return
	}
	n.up, n.paused, n.deferred = false, false, nil
	n.incarnation.Add(1)
	n.stop()
	n.w.note(n.id, "crashed")
	if n.c.leader == n {
		n.c.resolveInFlight(n)
		n.c.leader = nil
	}
}

// catchUp applies committed entries up to an index.
func (n *node) catchUp(index uint64) {
	for ; n.applied < min(index, uint64(len(n.c.entries))); n.applied++ {
		n.apply(&n.c.entries[n.applied], n.applied+1)
	}
	if n.log != nil {
		n.log.applied = n.applied
	}
}

func (n *node) apply(e *entry, index uint64) machine.Outcome {
	batch, err := machine.DecodeBatch(e.data)
	if err != nil {
		panic(fmt.Sprintf("seed %d: failed to decode an entry: %v", n.w.seed, err))
	}
	batch.Term = e.term
	out := n.store.Apply(batch)
	hash := fnv.New64a()
	var v *machine.View
	n.store.Read(func(m *machine.Machine) {
		fmt.Fprint(hash, m.Revision(), m.LastToken(), m.Counts())
		if index%16 == 0 {
			v = m.Copy()
		}
	})
	if v != nil {
		v.Snapshot(func(chunk []byte) error { hash.Write(chunk); return nil })
	}
	if index > n.c.seen {
		n.c.seen = index
		e.outcome = out
		n.c.publish(out, handoverTargets(batch, out))
		n.c.countStacked(out)
		n.store.Read(func(m *machine.Machine) {
			n.c.checkFreeing(m, batch, out)
			n.c.countUnclaimed(m, batch, out)
		})
	} else if !reflect.DeepEqual(e.outcome, out) {
		hash.Write([]byte("another outcome"))
	}
	n.w.record(invariants.Event{Kind: invariants.Applied, Who: n.id, Index: index, Hash: hash.Sum64()})
	return out
}

// grantee identifies a request that may have been granted through a handover.
type grantee struct {
	lease   lease.ID
	request lease.RequestID
}

// handoverTargets returns the requests to which a batch may have handed over holds.
func handoverTargets(b machine.Batch, out machine.Outcome) map[grantee]bool {
	list := map[grantee]bool{}
	for i, c := range b.Commands {
		if over, ok := c.(*machine.HandOver); ok && out.Results[i].Refusal == nil {
			for _, request := range over.Waiters {
				list[grantee{over.To, request}] = true
			}
		}
	}
	return list
}

// publish adds an entry's events to the history, once.
func (c *cluster) publish(out machine.Outcome, handed map[grantee]bool) {
	for _, e := range out.Events {
		x := invariants.Event{Request: uint64(e.Request), Lease: uint64(e.Lease), Token: uint64(e.Token), TTL: time.Duration(e.TTL), Shared: e.Mode == machine.Shared}
		if !e.Own { // sequence numbers are only unique within a lease
			x.Request |= uint64(e.Lease) << 40
		}
		if e.By == bulkCommand {
			x.By = e.By
		}
		for _, k := range e.Locks {
			x.Locks = append(x.Locks, k.Name)
			x.Floors = append(x.Floors, uint64(k.Floor))
		}
		switch e.Cause {
		case 0:
		case machine.EndReleased:
			x.Cause = invariants.Cleanly
		case machine.EndExpired:
			x.Cause = invariants.Expired
		case machine.EndRecalled:
			x.Cause = invariants.Recalled
		case machine.EndOverdue:
			x.Cause = invariants.Overdue
		case machine.EndReplaced:
			x.Cause, x.By = invariants.Replaced, e.By
		default:
			x.Cause = invariants.ByOthers
		}
		if e.Delay != nil && e.Delay.Closure != nil {
			c.publishClosure(&e, x)
			continue
		}
		switch e.Kind {
		case machine.EventLeaseGranted:
			x.Kind = invariants.LeaseMade
		case machine.EventLeaseEnded:
			x.Kind = invariants.LeaseEnded
			if e.Remains != 0 {
				c.halfEnded++
			}
		case machine.EventQueued:
			x.Kind, x.Replacing = invariants.Queued, e.Replacing
		case machine.EventRecalled:
			if e.Replacing {
				c.replacingRecalls++
			}
			continue
		case machine.EventGranted:
			c.countInOverlap("grants")
			c.recordClaimEnd(x.Request)
			x.Kind, x.Waited, x.Handed = invariants.Granted, e.Waited, handed[grantee{e.Lease, e.Request}]
			x.Replacing, x.Owner, x.Devices = e.Replacing, e.Owner, devicesOf(&e, c.w.isUnnamed(x.Request))
			x.AtMost, x.Slots = time.Duration(e.Options.HoldLimit()), slotsOf(e.Options, len(e.Locks))
			if e.Options != nil {
				x.AtLeast = time.Duration(e.Options.AtLeast)
			}
			if e.Own {
				c.w.record(invariants.Event{Kind: invariants.Touched, Lease: uint64(e.Lease)})
			}
		case machine.EventHoldEnded:
			x.Kind, x.Unused = invariants.HoldEnded, e.Unused
		case machine.EventAbandoned:
			x.Kind = invariants.Left
		case machine.EventDelayEnded:
			if !e.Delay.MinHold {
				continue
			}
			x.Kind = invariants.Reopened
		default:
			continue
		}
		c.w.record(x)
	}
}

// slotsOf converts the slots of a hold on n locks.
func slotsOf(o *machine.Options, n int) [][]int {
	all := make([][]int, n)
	for i := range all {
		for _, slot := range o.SlotsOf(i) {
			all[i] = append(all[i], int(slot))
		}
	}
	return all
}

func (n *node) isReachable() bool { return n.up && !n.paused && !n.partitioned }

func (n *node) canVote() bool { return n.isReachable() && !n.nonvoter }

func (c *cluster) leaderCanCommit() bool {
	return c.leader != nil && c.leader.up && !c.leader.paused && c.hasQuorum(c.leader)
}

// hasQuorum reports whether the node can reach a majority of the voters.
func (c *cluster) hasQuorum(n *node) bool {
	if len(c.nodes) == 1 {
		return true
	}
	if n.partitioned {
		return false
	}
	voters, reached := 0, 0
	for _, o := range c.nodes {
		if !o.nonvoter {
			voters++
		}
		if o.canVote() && !c.isCut(n, o) {
			reached++
		}
	}
	return reached > voters/2
}

// resolveInFlight decides the outcome of a deposed or crashed leader's pending proposals. A
// random prefix of them has reached the next leader's voters and is committed.
func (c *cluster) resolveInFlight(old *node) {
	for _, p := range old.log.inFlight() {
		if p.term == c.term && c.rng.IntN(2) == 0 {
			c.commit(p.term, p.data)
		} else {
			p.lost = true
		}
		if !p.lost {
			continue
		}
		break
	}
}

func (c *cluster) commit(term uint64, data []byte) {
	c.entries = append(c.entries, entry{term: term, data: data})
}

// elect makes a node the leader of the next term.
func (c *cluster) elect(n *node) {
	old := c.leader
	if old != nil {
		c.resolveInFlight(old)
	}
	c.term++
	c.leader = n
	term := c.term
	c.w.note(n.id, "elected in term %d", term)
	c.w.record(invariants.Event{Kind: invariants.Disturbed, Who: n.id}) // the previous leader's proposals may take effect now
	n.catchUp(uint64(len(c.entries)))
	if old == n && c.rng.IntN(2) == 0 {
		n.log.loseLeadership("") // in the other case, the loss of leadership is not reported
	}
	if old != nil && old != n && old.up {
		old.learn(time.Duration(c.rng.IntN(400))*time.Millisecond, term)
	}
	for _, o := range c.nodes {
		if o != n && o != old {
			o.learn(time.Duration(c.rng.IntN(50))*time.Millisecond, term)
		}
	}
	n.after(time.Duration(1+c.rng.IntN(20))*time.Millisecond, 2<<56|term, func() bool {
		if c.leader != n || c.term != term {
			return false
		}
		n.log.lead(term)
		c.w.record(invariants.Event{Kind: invariants.Disturbed, Who: n.id})
		return true
	})
}

// learn notifies the node of a newer term as soon as the node is reachable.
func (n *node) learn(d time.Duration, term uint64) {
	n.after(d, 3<<56|uint64(n.id)<<48|term, func() bool {
		if n.partitioned || n.c.isCut(n, n.c.leader) {
			n.learn(20*time.Millisecond, term)
			return false
		}
		if n.c.term != term {
			return false // a notification of a later term is on its way
		}
		hint := ""
		if n.c.leader != nil {
			hint = n.c.leader.address()
		}
		n.log.loseLeadership(hint)
		n.catchUp(uint64(len(n.c.entries)))
		return true
	})
}

// replicate sends the committed entries to the other nodes.
func (c *cluster) replicate() {
	index := uint64(len(c.entries))
	for _, o := range c.nodes {
		if o == c.leader {
			continue
		}
		d := time.Duration(c.rng.IntN(int(5 * time.Millisecond)))
		if c.rng.IntN(10) == 0 {
			d *= 100
		}
		o.after(d, 4<<56|uint64(o.id)<<48|index, func() bool {
			if !o.partitioned && !c.isCut(o, c.leader) && !o.log.leads() {
				o.catchUp(index)
			}
			return false
		})
	}
}

// watchLeader elects a new leader once the current one has been unreachable for an election
// timeout.
func (c *cluster) watchLeader(missing time.Duration) {
	const every = 20 * time.Millisecond
	c.w.after(every, 5<<56, func() bool {
		if c.leaderCanCommit() {
			c.watchLeader(0)
			return false
		}
		c.w.record(invariants.Event{Kind: invariants.Leaderless})
		if missing < minElectionTimeout+time.Duration(c.rng.Int64N(int64(maxElectionTimeout-minElectionTimeout))) {
			c.watchLeader(missing + every)
			return false
		}
		var able []*node
		for _, n := range c.nodes {
			if n.canVote() && c.hasQuorum(n) {
				able = append(able, n)
			}
		}
		if len(able) == 0 {
			c.watchLeader(missing)
			return false
		}
		c.elect(able[c.rng.IntN(len(able))])
		c.watchLeader(0)
		return true
	})
}

// scheduleFaults schedules the node faults of a run.
func (c *cluster) scheduleFaults(r *rand.Rand) {
	c.watchLeader(0)
	if len(c.nodes) == 5 {
		c.scheduleOverlaps(c.w.rng(5))
	}
	at := time.Duration(0)
	for i := uint64(0); at < faultsFor-3*time.Second; i++ {
		at += time.Duration(r.IntN(1500)) * time.Millisecond
		kind, which := r.IntN(len(faults)), r.IntN(len(c.nodes))
		lasts := time.Duration(r.IntN(3000)) * time.Millisecond
		if r.IntN(2) == 0 {
			lasts /= 10
		}
		coin := r.IntN(2) == 0
		c.w.after(at, 6<<56|i, func() bool { return !c.healing && c.fault(kind, which, lasts, coin) })
	}
}

var faults = [...]string{
	"election", "election", "power cut", "power cut", "clean restart", "paused", "paused", "partitioned", "partitioned",
	"wall clock jumps", "snapshot", "slow disk", "handover",
}

func (c *cluster) fault(kind, which int, lasts time.Duration, coin bool) bool {
	n := c.nodes[which]
	if coin && c.leader != nil {
		n = c.leader
	}
	c.w.note(n.id, "%s for %v", faults[kind], lasts)
	later := func(fn func()) {
		c.w.after(lasts, 7<<56|uint64(n.id), func() bool { fn(); return true })
	}
	switch kind {
	case 0, 1: // another node is elected, or the same one again
		if n.canVote() && c.leader != nil {
			c.elect(n)
		}
	case 2, 3: // power cut
		if n.up {
			n.crash()
			later(n.restart)
		}
	case 4: // clean restart
		if n.up && !n.paused {
			n.manager.Drain()
			c.w.after(time.Duration(1+c.rng.IntN(30))*time.Millisecond, 8<<56|uint64(n.id), func() bool {
				n.crash()
				later(n.restart)
				return true
			})
		}
	case 5, 6: // process pause
		n.paused = n.up
		later(n.resume)
	case 7, 8: // partition
		n.partitioned = true
		later(func() { n.join() })
	case 9: // wall clock jump
		d := time.Hour
		if which == 0 {
			d = -time.Hour
		}
		n.clock.jump(d)
		return false
	case 10: // snapshot
		n.takeSnapshot()
		return false
	case 11: // slow disk
		n.slow = true
		c.w.record(invariants.Event{Kind: invariants.Slowed, Who: n.id, Until: c.w.time() + lasts + slowDisk})
		later(func() { n.slow = false })
		return false
	case 12: // leadership handover, which may fail
		if c.leader != nil && c.leader.up && !c.leader.paused && c.leader.log.leads() {
			c.handOver(c.leader, c.term)
		}
		return false
	}
	return true
}

// handOver announces a leadership handover to the leader's manager. A little later, whether or
// not the manager is ready, either another node takes over or the leader continues.
func (c *cluster) handOver(from *node, term uint64) {
	from.log.notify(lease.Leadership{Leader: true, Term: term, Leaving: make(chan struct{})})
	to := c.nodes[c.rng.IntN(len(c.nodes))]
	aborted := c.rng.IntN(3) == 0
	c.w.after(time.Duration(1+c.rng.IntN(60))*time.Millisecond, 14<<56|term, func() bool {
		switch {
		case c.leader != from || c.term != term || !from.log.leads():
			return false
		case aborted:
			from.log.notify(lease.Leadership{Leader: true, Term: term})
			return false
		case !to.canVote() || c.isCut(to, from) || to == from:
			return false
		}
		c.elect(to)
		return true
	})
}

func (n *node) restart() {
	if n.up {
		return
	}
	n.start()
	if len(n.c.nodes) == 1 {
		n.c.elect(n)
	} else if n.c.leader != nil {
		n.learn(time.Millisecond, n.c.term)
	}
}

func (n *node) resume() {
	if !n.paused {
		return
	}
	n.paused = false
	n.w.note(n.id, "resumed")
	list := n.deferred
	n.deferred = nil
	for i, fn := range list {
		n.w.after(1, 9<<56|uint64(n.id)<<32|uint64(i), fn) // at the same instant, in their original order
	}
	n.w.record(invariants.Event{Kind: invariants.Disturbed, Who: n.id})
}

func (n *node) join() {
	n.partitioned = false
	n.w.note(n.id, "reachable again")
	n.w.record(invariants.Event{Kind: invariants.Disturbed, Who: n.id})
	if n.up && n.c.leader != nil && n.c.leader != n {
		n.learn(time.Millisecond, n.c.term)
	}
}

func (n *node) takeSnapshot() {
	if !n.up {
		return
	}
	var b bytes.Buffer
	n.store.View().Snapshot(func(chunk []byte) error { b.Write(chunk); return nil })
	n.snapshot, n.snapshotIndex = b.Bytes(), n.applied
}

// heal ends all faults.
func (c *cluster) heal() {
	c.healing = true
	c.endOverlap()
	for _, n := range c.nodes {
		n.slow = false
		if n.partitioned {
			n.join()
		}
		n.resume()
		n.restart()
	}
}

// addViolation reports a violation that the history does not show.
func (c *cluster) addViolation(invariant, format string, args ...any) {
	c.w.mu.Lock()
	defer c.w.mu.Unlock()
	c.leftovers = append(c.leftovers, invariants.Violation{Invariant: invariant, At: c.w.time(), Msg: fmt.Sprintf(format, args...)})
}

// stop ends the run and checks that the store is empty.
func (c *cluster) stop() {
	for _, n := range c.nodes {
		if n == c.leader {
			if s := n.manager.Status(); s.Leases+s.Locks+s.Waiters+s.Holds > 0 {
				c.addViolation("I5", "left behind at the end: %+v", s.Counts)
			}
			c.leader.catchUp(uint64(len(c.entries)))
		}
	}
	c.shutDown()
	if c.leader == nil {
		c.addViolation("I8", "there is no leader at the end of the run")
	}
}

// shutDown brings every running node up to date and stops it.
func (c *cluster) shutDown() {
	for _, n := range c.nodes {
		if n.up {
			n.catchUp(uint64(len(c.entries)))
			n.stop()
			<-n.ended
		}
	}
}

// log is a node's lease.Log.
type log struct {
	n          *node
	leadership chan lease.Leadership
	applied    uint64
	notifyAt   time.Duration // when the latest leadership change reaches the manager; keeps changes in order

	mu      sync.Mutex
	term    uint64 // the term in which the node considers itself leader, or 0
	pending []*proposal
	count   uint64
}

type proposal struct {
	term     uint64
	data     []byte
	done     func(machine.Outcome, error)
	lost     bool
	finished bool
}

// durable returns the last index on the node's disk.
func (l *log) durable() uint64 {
	if l == nil {
		return 0
	}
	return l.applied
}

// inFlight returns a copy of the pending proposals.
func (l *log) inFlight() []*proposal {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]*proposal(nil), l.pending...)
}

func (l *log) leads() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term != 0
}

func (l *log) lead(term uint64) {
	l.mu.Lock()
	l.term = term
	l.mu.Unlock()
	l.fail()
	l.notify(lease.Leadership{Leader: true, Term: term})
}

// loseLeadership notifies the manager and fails the pending proposals. These are two separate
// steps, in either order.
func (l *log) loseLeadership(hint string) {
	l.mu.Lock()
	l.term = 0
	l.mu.Unlock()
	if l.notifyAt > l.n.w.time() || l.n.rng.IntN(2) == 0 {
		l.fail()
		l.notify(lease.Leadership{Hint: hint})
		return
	}
	l.leadership <- lease.Leadership{Hint: hint}
	l.n.after(time.Microsecond, l.key(13), func() bool { l.fail(); return true })
}

// notify reports a leadership change to the manager after a short delay, as a separate step.
func (l *log) notify(state lease.Leadership) {
	l.notifyAt = max(l.notifyAt, l.n.w.time()) + time.Duration(1+l.n.rng.IntN(5000))*time.Microsecond
	l.n.after(l.notifyAt-l.n.w.time(), l.key(12), func() bool { l.leadership <- state; return true })
}

func (l *log) key(kind uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count++
	return kind<<56 | uint64(l.n.id)<<48 | l.count
}

// fail completes the pending proposals with an unknown outcome.
func (l *log) fail() {
	l.mu.Lock()
	list := l.pending
	l.pending = nil
	l.mu.Unlock()
	for _, p := range list {
		if !p.finished {
			p.finished = true
			p.done(machine.Outcome{}, lease.ErrOutcomeUnknown)
		}
	}
}

// Propose implements lease.Log.
func (l *log) Propose(b machine.Batch, done func(machine.Outcome, error)) {
	l.mu.Lock()
	term := l.term
	p := &proposal{term: term, data: machine.AppendBatch(nil, &b), done: done}
	if term != 0 {
		l.pending = append(l.pending, p)
	}
	l.mu.Unlock()
	key := l.key(10)
	if term == 0 {
		l.n.after(time.Millisecond, key, func() bool { done(machine.Outcome{}, lease.ErrNotLeader); return true })
		return
	}
	took := time.Duration(100+l.n.rng.IntN(8000)) * time.Microsecond
	if l.n.slow {
		took = time.Duration(l.n.rng.Int64N(int64(slowDisk)))
	}
	l.n.after(took, key, func() bool { return l.tryCommit(p, key) })
}

// tryCommit commits a proposal that has reached a quorum's disks, provided that its proposer
// is still the leader. Otherwise the outcome is reported later.
func (l *log) tryCommit(p *proposal, key uint64) bool {
	c, n := l.n.c, l.n
	switch {
	case p.finished || p.lost || c.leader != n || c.term != p.term:
		return false
	case !c.hasQuorum(n):
		n.after(10*time.Millisecond, key, func() bool {
			c.w.record(invariants.Event{Kind: invariants.Disturbed, Who: n.id})
			return l.tryCommit(p, key)
		})
		return false
	}
	l.mu.Lock()
	first := l.pending[0] == p
	if first {
		l.pending = append([]*proposal(nil), l.pending[1:]...)
	}
	l.mu.Unlock()
	if !first { // proposals commit in order
		n.after(100*time.Microsecond, key, func() bool { return l.tryCommit(p, key) })
		return false
	}
	c.commit(p.term, p.data)
	p.finished = true
	e := &c.entries[len(c.entries)-1]
	n.applied++
	out := n.apply(e, n.applied)
	l.applied = n.applied
	c.replicate()
	p.done(out, nil)
	return true
}

// Confirm implements lease.Log. It takes one round trip to the voters.
func (l *log) Confirm(term uint64, done func(error)) {
	n, c := l.n, l.n.c
	if len(c.nodes) == 1 {
		done(nil)
		return
	}
	key := l.key(11)
	there := time.Duration(100+n.rng.IntN(5000)) * time.Microsecond
	back := time.Duration(100+n.rng.IntN(5000)) * time.Microsecond
	n.w.after(there, key, func() bool { // the request reaches the voters
		confirmed := c.leader == n && c.term == term && c.hasQuorum(n)
		n.after(back, key, func() bool {
			if confirmed {
				done(nil)
			} else {
				done(lease.ErrNotLeader)
			}
			return true
		})
		return false
	})
}

// Leadership implements lease.Log.
func (l *log) Leadership() <-chan lease.Leadership { return l.leadership }

// Err implements lease.Log.
func (l *log) Err() error { return nil }

// Close implements lease.Log.
func (l *log) Close() error { return nil }
