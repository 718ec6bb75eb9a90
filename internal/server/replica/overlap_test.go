package replica

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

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

// healAll restores every link and waits until the members have the same state.
func (c *cluster) healAll() {
	for _, n := range c.nodes {
		c.net.set(false, bothDirections(n.nodeID, c.others(n)...)...)
	}
	c.waitConverged(c.leader())
}
