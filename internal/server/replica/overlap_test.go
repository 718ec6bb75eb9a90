package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/lease"
)

// partitionFive starts five members and partitions them, with the leader at the given position. It
// returns the members by position.
func partitionFive(t *testing.T, shape nettest.Shape, leaderAt int) (*cluster, []*node) {
	c := newCluster(t, 5, nil)
	l := c.leader()
	acquire(t, l.Replica, 0)
	c.waitConverged(l)
	ids := slices.Insert(c.others(l), leaderAt, l.nodeID)
	nettest.Cuts(shape, ids, func(from, to string) { c.net.set(true, direction{from, to}) })
	var members []*node
	for _, id := range ids {
		members = append(members, c.nodes[id])
	}
	return c, members
}

// TestOverlappingMajoritiesKeepTheLeader checks that members that cannot reach the leader neither
// depose it nor delay it, although each of them reaches a majority.
func TestOverlappingMajoritiesKeepTheLeader(t *testing.T) {
	for _, row := range []struct {
		shape                nettest.Shape
		leaderAt, leaderless int
	}{{nettest.Ring, 0, 2}, {nettest.Bridge, 0, 2}, {nettest.Bridge, 2, 0}} {
		t.Run(fmt.Sprint(row.shape.Name, " led from ", row.leaderAt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, members := partitionFive(t, row.shape, row.leaderAt)
				l := members[row.leaderAt]
				term := l.reportedState().Term
				for i := 1; i <= 50; i++ {
					time.Sleep(DefaultElectionTimeout)
					elapsed.AtMost(t, 0, "a grant and a confirmation", func() {
						acquire(t, l.Replica, i)
						if err := l.confirm(term); err != nil {
							t.Fatalf("confirmation %d = %v, want nil", i, err)
						}
					})
				}
				leaderless := slices.DeleteFunc(members, func(n *node) bool { return n.raft.Leader() != "" })
				if len(leaderless) != row.leaderless {
					t.Errorf("%d members have no leader, want %d", len(leaderless), row.leaderless)
				}
				c.healAll()
			})
		})
	}
}

// TestTwoOfFiveCannotConfirm checks that one follower, which is enough among three members, does not confirm a leader of five.
func TestTwoOfFiveCannotConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, members := partitionFive(t, nettest.Ring, 0)
		l := members[0]
		term := l.reportedState().Term
		c.net.set(true, bothDirections(l.nodeID, members[1].nodeID)...)
		if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("confirmation = %v, want ErrNotLeader", err)
		}
		c.healAll()
	})
}

// TestMembershipChangesInRing checks that the leader replaces a member that it cannot reach, and
// refuses to remove one that its majority needs.
func TestMembershipChangesInRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, members := partitionFive(t, nettest.Ring, 0)
		l, neighbor, distant := members[0], members[1], members[2]
		if err := l.RemoveMember(neighbor.nodeID); !errors.As(err, new(*lease.MemberError)) {
			t.Fatalf("removing a neighbor = %v, want a MemberError", err)
		}
		if err := l.RemoveMember(distant.nodeID); err != nil {
			t.Fatal(err)
		}
		c.stop(distant)
		acquire(t, l.Replica, 1)
		fresh := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true})
		if _, err := l.AddMember("n9", fresh.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "n9 votes", func() bool { return l.PromoteMember("n9") == nil })
		acquire(t, l.Replica, 2)
		c.healAll()
	})
}

// TestRingStallsWithoutItsLeader shows a limit of Raft. Once the leader of a ring is down, the
// members with the latest entries reach no majority, and those that reach one lack the entries.
func TestRingStallsWithoutItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, members := partitionFive(t, nettest.Ring, 0)
		acquire(t, members[0].Replica, 1)
		cfg := c.stop(members[0])
		time.Sleep(50 * DefaultElectionTimeout)
		for id, n := range c.nodes {
			if n.reportedState().Leader {
				t.Fatalf("%s leads, want no leader", id)
			}
		}
		c.start(cfg)
		next := c.leader()
		acquire(t, next.Replica, 2)
		if got := countLocks(t, next.store); got != 3 {
			t.Errorf("%d locks after the restart, want 3", got)
		}
	})
}

// healAll restores every link and waits until the members have the same state.
func (c *cluster) healAll() {
	for _, n := range c.nodes {
		c.net.set(false, bothDirections(n.nodeID, c.others(n)...)...)
	}
	c.waitConverged(c.leader())
}
