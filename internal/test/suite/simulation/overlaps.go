package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/internal/test/kit/nettest"
)

// scheduleOverlaps schedules ring and bridge partitions of five nodes, one at a time. Each may
// include an election and replacements of members. The other faults continue meanwhile.
func (c *cluster) scheduleOverlaps(r *rand.Rand) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(1 + r.Int64N(int64(d))) }
	key := uint64(15 << 56)
	schedule := func(at time.Duration, fn func()) {
		key++
		c.w.after(at, key, func() bool {
			if !c.healing {
				fn()
			}
			return true
		})
	}
	for at := upTo(2 * time.Second); at < faultsFor; at += upTo(2 * time.Second) {
		shape, positions, lasts := &nettest.Shapes[r.IntN(len(nettest.Shapes))], r.Perm(len(c.nodes)), upTo(6*time.Second)
		schedule(at, func() { c.beginOverlap(shape, positions) })
		if r.IntN(2) == 0 {
			schedule(at+upTo(lasts), c.electAcrossCut)
		}
		for range r.IntN(4) {
			n, downFor := c.nodes[r.IntN(len(c.nodes))], upTo(500*time.Millisecond)
			schedule(at+upTo(lasts), func() { c.replace(n, downFor) })
		}
		at += lasts
		schedule(at, c.endOverlap)
	}
}

func (c *cluster) beginOverlap(shape *nettest.Shape, positions []int) {
	c.shape, c.positions = shape, positions
	c.w.note(0, "%s partition with the nodes at positions %v", shape.Name, positions)
	c.countInOverlap("partitions")
}

func (c *cluster) endOverlap() {
	if c.shape == nil {
		return
	}
	c.w.note(0, "%s partition ends", c.shape.Name)
	c.shape = nil
	c.w.record(invariants.Event{Kind: invariants.Disturbed})
}

// countInOverlap counts an event if it happens during a ring or bridge partition.
func (c *cluster) countInOverlap(what string) {
	if c.shape != nil {
		c.overlapCounts[c.shape.Name+" "+what]++
	}
}

// isCut reports whether a ring or bridge partition separates two nodes. b may be nil.
func (c *cluster) isCut(a, b *node) bool {
	return c.shape != nil && b != nil && !c.shape.Connects(c.positions[a.id], c.positions[b.id])
}

// electAcrossCut elects a node that cannot reach the leader. The old leader still reaches a
// majority, and does not learn of the new term until the partition ends.
func (c *cluster) electAcrossCut() {
	i := slices.IndexFunc(c.nodes, func(n *node) bool { return c.isCut(n, c.leader) && n.canVote() && c.hasQuorum(n) })
	if i >= 0 {
		c.countInOverlap("rival leaders")
		c.elect(c.nodes[i])
	}
}

// replace removes a follower and erases its disk. After downFor it rejoins as a learner. Like a
// real leader, replace refuses a change that would leave no quorum.
func (c *cluster) replace(n *node, downFor time.Duration) {
	if n == c.leader || n.nonvoter || !c.leaderCanCommit() {
		return
	}
	n.nonvoter = true
	if !c.hasQuorum(c.leader) {
		n.nonvoter = false
		return
	}
	c.w.note(n.id, "removed")
	c.countInOverlap("removals")
	n.crash()
	n.snapshot, n.log.applied = nil, 0
	c.w.after(downFor, 16<<56|uint64(n.id), func() bool {
		if !c.healing {
			n.restart()
		}
		c.promote(n)
		return true
	})
}

// promote makes a learner a voter as soon as it can catch up with the leader.
func (c *cluster) promote(n *node) {
	c.w.after(50*time.Millisecond, 16<<56|uint64(n.id), func() bool {
		if !n.isReachable() || !c.leaderCanCommit() || c.isCut(n, c.leader) {
			c.promote(n)
			return false
		}
		n.catchUp(uint64(len(c.entries)))
		n.nonvoter = false
		c.w.note(n.id, "promoted")
		c.countInOverlap("promotions")
		return true
	})
}
