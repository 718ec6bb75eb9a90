package simulation

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// closers are the operators that close and open locks.
var closers = []string{"closer", "other closer"}

// The situations that closureCounts counts.
const (
	closedLocks      = "closed locks"
	closedSlots      = "closed slots"
	openedClosures   = "opened closures"
	replacedClosures = "replaced closures"
	stackedClosures  = "closures that joined another"
	unclaimedGrants  = "unclaimed grants that were abandoned"
	claimedGrants    = "unclaimed grants that a retry saved"
)

// runClosures closes a lock or a slot every few seconds. It opens or repeats some closures, as either operator, and leaves the rest to end by themselves.
func (c *client) runClosures() {
	defer close(c.done)
	pause := func(most int) bool { return c.sleep(time.Duration(c.rng.IntN(most))*time.Millisecond) && !c.quiet() }
	for pause(3000) {
		r := c.randomClosure()
		c.callUntilDone(func(ctx context.Context, m *lease.Manager) (any, error) { return m.Do(ctx, new(r)) }, nil)
		if c.rng.IntN(2) == 0 || !pause(1000) {
			continue
		}
		again := r // late attempts must keep their fields
		again.By = closers[c.rng.IntN(2)]
		var next lease.Operation = &lease.OpenRequest{Name: r.Name, Slot: r.Slot, By: again.By, Which: machine.Which(c.rng.IntN(3))}
		if c.rng.IntN(2) == 0 {
			next = &again
		}
		c.call(500*time.Millisecond, context.Canceled, func(ctx context.Context, m *lease.Manager) (any, error) { return m.Do(ctx, next) }, nil)
	}
}

func (c *client) randomClosure() lease.CloseRequest {
	r := lease.CloseRequest{Name: []string{"a", "b", "c", "rw", "two", "five too"}[c.rng.IntN(6)], By: closers[c.rng.IntN(2)]}
	r.For = lease.ShortestHoldLimit + time.Duration(c.rng.IntN([]int{500, 4000}[c.rng.IntN(2)]))*time.Millisecond // short, or long enough to be marked
	if c.w.hasPool() && c.rng.IntN(4) > 0 {
		r.Name, r.Slot, r.IsPool = poolLock, []string{"p", "P", "q", "r", ""}[c.rng.IntN(5)], true
		if r.Slot != "" && c.rng.IntN(2) == 0 {
			r.Slots = phones
		}
		return r
	}
	limit := map[string]int{"two": 2, "five too": 5}[r.Name]
	if limit == 0 || c.rng.IntN(4) == 0 {
		return r
	}
	r.Slot = strconv.Itoa(c.rng.IntN(limit))
	if c.rng.IntN(3) > 0 { // otherwise it needs a holder
		r.Slots = []string{"0", "1", "2", "3", "4"}[:limit]
	}
	return r
}

// publishClosure adds the start or end of a closure to the history. Only an opening, or the same operator's next closure, excuses an early end.
func (c *cluster) publishClosure(e *machine.Event, x invariants.Event) {
	x.Kind, x.AtLeast, x.Owner = invariants.Opened, time.Duration(e.Delay.Duration), e.Delay.Closure.By
	what := closedLocks
	if slot := e.Delay.Closure.Slot; slot != nil {
		x.Slots, what = [][]int{{int(slot.Number)}}, closedSlots
		if x.Locks[0] == poolLock {
			x.Slots, x.Devices = nil, []string{slot.Name}
		}
	}
	switch {
	case e.Kind == machine.EventDelayStarted:
		x.Kind = invariants.Closed
		c.closureCounts[what]++
	case !slices.Contains(closers, e.By), e.Cause == machine.EndReleased && e.By != x.Owner:
		x.Cause = ""
	case e.Cause == machine.EndReleased:
		c.closureCounts[replacedClosures]++
	default:
		c.closureCounts[openedClosures]++
	}
	c.w.record(x)
}

// countStacked counts the closures in an outcome that have joined another.
func (c *cluster) countStacked(out machine.Outcome) {
	for _, r := range out.Results {
		if r.Closures != nil && r.Closures.Started != nil && len(r.Closures.Left) > 1 {
			c.closureCounts[stackedClosures]++
		}
	}
}

// countUnclaimed counts what a batch has done to unclaimed grants. m is the state after the batch.
func (c *cluster) countUnclaimed(m *machine.Machine, b machine.Batch, out machine.Outcome) {
	for _, cmd := range b.Commands {
		unclaimed, ok := cmd.(*machine.AbandonUnclaimed)
		if !ok {
			continue
		}
		for _, e := range out.Events {
			if e.Kind == machine.EventHoldEnded && e.Token == unclaimed.Token && e.Unused {
				c.closureCounts[unclaimedGrants]++
			}
		}
		l, _ := m.Lease(unclaimed.Lease)
		for _, h := range l.Holds {
			if h.Token == unclaimed.Token {
				c.closureCounts[claimedGrants]++
			}
		}
	}
}

// recordClaimEnd records when the leader would abandon a grant that it has just made.
func (c *cluster) recordClaimEnd(request uint64) {
	if c.leader != nil {
		c.w.claimEnds.Store(request, c.w.time()+time.Duration(float64(lease.ClaimTimeout)/c.leader.clock.rate))
	}
}

// stayAway plays a waiter that has lost its connection, and reports whether it returns. It does so at about the time
// when the leader abandons a grant that it has missed.
func (c *client) stayAway(w *acquisition) bool {
	if c.rng.IntN(4) == 0 {
		w.isDead = true
		c.record(invariants.Event{Kind: invariants.Gone})
		c.who += 100
		return false
	}
	if !c.sleep(time.Duration(c.rng.Int64N(int64(lease.ClaimTimeout)))) {
		return false
	}
	away := time.Duration(c.rng.Int64N(int64(2 * lease.ClaimTimeout)))
	if end, ok := c.w.claimEnds.Load(w.request); ok && c.rng.IntN(4) > 0 { // a random time would rarely hit the few milliseconds of the race
		away = end.(time.Duration) - c.w.time()
		away = time.Duration(float64(away) * c.rate)
		c.nodeIndex-- // the node of its last attempt, which was probably the leader
	}
	return c.sleep(away)
}
