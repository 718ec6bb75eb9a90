package stack

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// recorder holds the store of every process that has run.
type recorder struct {
	mu       sync.Mutex
	stores   []*lease.Store
	revision uint64 // the highest in the history
}

// observe records in the history what a store applies.
func (w *world) observe(store *lease.Store, p *process) {
	p.store.Store(store)
	w.recorder.mu.Lock()
	w.recorder.stores = append(w.recorder.stores, store)
	who := len(w.recorder.stores)
	w.recorder.mu.Unlock()
	store.Subscribe(subscriber{w, p, who})
}

type subscriber struct {
	w   *world
	p   *process
	who int
}

func (s subscriber) Restored(*machine.View) {
	if s.p.replica.Load() != nil { // otherwise the server is starting from its own snapshot
		s.w.count("installed snapshots")
		s.w.notef("%s installs a snapshot", s.p.member)
	}
}

func (s subscriber) Applied(events []lease.Event) {
	w := s.w
	w.checkCommit(s.p)
	w.recorder.mu.Lock()
	defer w.recorder.mu.Unlock()
	for _, e := range events {
		hash := fnv.New64a()
		fmt.Fprint(hash, e.Kind, e.Cause, e.Lease, e.Request, e.Token, e.Stamp)
		w.history.Add(invariants.Event{At: w.now(), Kind: invariants.Applied, Who: s.who, Index: e.Revision, Hash: hash.Sum64()})
		if e.Revision > w.recorder.revision {
			w.recorder.revision = e.Revision
			w.recordCommitted(e)
		}
	}
}

func (w *world) recordCommitted(e lease.Event) {
	// The client does not reveal its request IDs, so the token identifies a request.
	event := invariants.Event{At: w.now(), Lease: uint64(e.Lease), Token: uint64(e.Token), Request: uint64(e.Token), Cause: invariants.Cleanly}
	switch {
	case e.Cause == machine.EndExpired:
		event.Cause = invariants.Expired
	case e.Cause == machine.EndRecalled:
		event.Cause = invariants.Recalled
	case strings.HasPrefix(e.By, commandPrefix):
		event.Cause, event.By = invariants.ByOthers, e.By
	}
	for _, lock := range e.Locks {
		event.Locks = append(event.Locks, lock.Name)
	}
	switch e.Kind {
	case machine.EventGranted:
		event.Kind, event.Waited = invariants.Granted, e.Waited
	case machine.EventAbandoned:
		event.Kind = invariants.Left
	case machine.EventHoldEnded:
		event.Kind = invariants.HoldEnded
		if event.By != "" {
			w.targets.tokens.Store(event.Token, true)
		}
	case machine.EventLeaseEnded:
		event.Kind = invariants.LeaseEnded
		if event.By != "" {
			w.targets.leases.Store(event.Lease, true)
		}
		if e.Remains == machine.Freeing {
			w.count("leases freed in steps")
		}
	case machine.EventRecalled:
		w.targets.tokens.Store(event.Token, true)
		return
	default:
		return
	}
	if *showLogs && strings.HasPrefix(e.Owner, crew) {
		w.notef("    | %v", event)
	}
	w.history.Add(event)
}

// recordRenewal records an acknowledged renewal. It also checks that a failover at this moment would honor it,
// which finds a mark that was left in the log without waiting for that failover.
func (w *world) recordRenewal(id uint64, sent, ttl time.Duration) {
	w.history.Add(invariants.Event{At: w.now(), Kind: invariants.Renewed, Lease: id, Sent: sent, TTL: ttl})
	onFastestClock := func(d time.Duration) time.Duration { return realTime(d, 1+w.history.Rate) }
	if left, marked := w.recorder.mark(id); marked && w.now()+onFastestClock(left) < sent+onFastestClock(ttl) {
		w.failf("SAFETY: a renewal of lease %d that was sent at %v is acknowledged for %v, but a new leader would give it only %v", id, sent, ttl, left)
	}
}

// mark returns the time that the log gives a lease, if all of the most advanced stores have a mark for it.
func (r *recorder) mark(id uint64) (left time.Duration, marked bool) {
	r.mu.Lock()
	stores := r.stores
	r.mu.Unlock()
	var highest uint64
	for _, store := range stores {
		revision, here := uint64(0), hangs
		store.Read(func(m *machine.Machine) {
			revision = m.Revision()
			m.EachMark(func(of machine.LeaseID, left machine.Duration) bool {
				if uint64(of) == id {
					here = time.Duration(left)
				}
				return true
			})
		})
		switch {
		case revision > highest:
			highest, left = revision, here
		case revision == highest:
			left = max(left, here)
		}
	}
	return left, left < hangs
}

func (w *world) checkHistory() {
	checks := []func(*invariants.History) []invariants.Violation{
		invariants.ExclusionHolds, invariants.TokensRise, invariants.NothingIsLost, invariants.NoLeaseEndsEarly, invariants.ReplicasAgree,
		invariants.CommandsHarmOnlyTargets,
	}
	for _, check := range checks {
		for _, v := range check(&w.history) {
			w.failf("SAFETY: %v", v)
		}
	}
}

// checkOrphans waits until no lock is held or waited for. Call it after the workload has ended, while its clients still run.
func (w *world) checkOrphans() {
	var left machine.Counts
	for deadline := w.now() + 2*slices.Max(ttls); w.now() < deadline && !w.failed(); w.advance(time.Second) {
		if leader := w.current().leader; leader != "" {
			if left = w.member(leader).process.store.Load().View().Counts(); left.Locks == 0 {
				return
			}
		}
	}
	w.failf("ORPHANS: every client has released its locks, but the leader still has %+v", left)
}

// recoveryTime is how long a cluster may take to recover. A client needs 15 s to give up a silent connection.
const recoveryTime = 30 * time.Second

// checkRecovery waits until the cluster works again. If only a majority is healthy, the other members
// need not follow the leader, but must not claim its place.
func (w *world) checkRecovery(majority []string) {
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	var first atomic.Uint64
	w.tasks.Go(func() { w.probe(ctx, &first) })
	problem := ""
	for deadline := w.now() + recoveryTime; w.now() < deadline && !w.failed(); {
		w.advance(500 * time.Millisecond)
		if problem = w.recoveryProblem(first.Load(), majority == nil); problem == "" {
			problem = w.socketProblem(majority)
		}
		if problem == "" {
			break
		}
	}
	if problem != "" {
		w.failf("NO RECOVERY: %s", problem)
	}
	w.notef("recovered")
	// The faults that healMajority has made permanent get an end again.
	w.reschedule(func(end time.Duration) time.Duration { return min(end, w.now()+between(w.rand, 0, 20*time.Second)) })
}

// probe acquires a new lock every second, and stores the first token.
func (w *world) probe(ctx context.Context, first *atomic.Uint64) {
	for ok := true; ok; ok = sleep(ctx, time.Second) {
		if lock, err := w.operator.Acquire(ctx, fmt.Sprint("probe/", w.now()), client.TTL(30*time.Second)); err == nil {
			first.CompareAndSwap(0, uint64(lock.Token()))
			_ = lock.Release(ctx) // the client retries in the background
		}
	}
}

// recoveryProblem returns what does not work yet, or "". token is that of a grant after the faults ended.
func (w *world) recoveryProblem(token uint64, allHealthy bool) string {
	if token == 0 {
		return "nothing is granted"
	}
	views, now := w.views(), w.current()
	var leaders []string
	for _, m := range w.members {
		if views[m.name].leader == m.name && !now.has(m.name, paused) {
			leaders = append(leaders, m.name)
		}
	}
	if len(leaders) != 1 {
		return fmt.Sprintf("the members that call themselves leader are %v", leaders)
	}
	if allHealthy {
		if now.changing != "" {
			return fmt.Sprintf("the membership change is stuck at %s", now.changing)
		}
		if i := slices.IndexFunc(now.voters, func(name string) bool { return views[name].leader != leaders[0] }); i >= 0 {
			return fmt.Sprintf("a member does not follow the leader: %s", now.voters[i])
		}
		if i := slices.IndexFunc(now.voters, func(name string) bool { return w.member(name).lastToken() < token }); i >= 0 {
			return fmt.Sprintf("a member does not catch up: %s", now.voters[i])
		}
	}
	for _, x := range w.watchers {
		if seen := x.token.Load(); seen < token {
			return fmt.Sprintf("a watch is behind: %s has seen token %d, not %d", x.host, seen, token)
		}
	}
	return ""
}
