package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// oldLevel is the highest level of an old build. This build does not serve at it.
const oldLevel = machine.OldestServedLevel - 1

// newOldCluster starts three members with a build that supports a level, and acquires a lock.
func newOldCluster(t *testing.T, level machine.Level, alter func(*Config)) *cluster {
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.maxLevel = level
		if alter != nil {
			alter(cfg)
		}
	})
	c.alter = nil
	acquire(t, c.leader().Replica, 0)
	c.waitConverged(c.leader())
	return c
}

// upgrade restarts a member with this build, and returns it with its warnings.
func (c *cluster) upgrade(n *node) (*node, *observer.ObservedLogs) {
	cfg := c.stop(n)
	core, logs := observer.New(zap.WarnLevel)
	cfg.maxLevel, cfg.Logger, cfg.wrapService = machine.NewestLevel, zap.New(core), nil
	return c.start(cfg), logs
}

func (c *cluster) checkLevel(want machine.Level) {
	c.t.Helper()
	for id, n := range c.nodes {
		if level := n.store.Level(); level != want {
			c.t.Fatalf("level of %s = %d, want %d", id, level, want)
		}
	}
}

// forceTransfer makes a node the leader as an old build would, whatever that node's build.
func forceTransfer(t *testing.T, from, to *node) {
	t.Helper()
	if err := from.raft.LeadershipTransferToServer(to.self, raft.ServerAddress(to.cfg.PeerAddress)).Error(); err != nil {
		t.Fatal(err)
	}
}

func TestFollowerOfOldLeaderForwardsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOldCluster(t, oldLevel, nil)
		l := c.leader()
		follower, logs := c.upgrade(c.nodes[c.others(l)[0]])
		time.Sleep(10 * time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, _, err := follower.Leader(ctx, lease.RenewalLanes); !errors.Is(err, lease.ErrNotLeader) || ctx.Err() != nil {
			t.Errorf("Leader = %v, with a context error of %v; want ErrNotLeader at once", err, ctx.Err())
		}
		if hint := follower.reportedState().Hint; hint != l.cfg.ClientAddress {
			t.Errorf("hint = %q, want the old leader's address", hint)
		}
		if n := logs.FilterMessageSnippet("too old").FilterField(zap.String("node", l.nodeID)).Len(); n != 1 {
			t.Errorf("warnings about the leader's build = %d, want 1", n)
		}
	})
}

func TestNewLeaderYieldsToOldVoter(t *testing.T) {
	for _, upgrades := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newOldCluster(t, oldLevel, nil)
			old := c.leader()
			var upgraded []*node
			for _, id := range c.others(old)[:upgrades] {
				n, _ := c.upgrade(c.nodes[id])
				c.waitConverged(old)
				upgraded = append(upgraded, n)
			}
			term := old.Term()
			forceTransfer(t, old, upgraded[0])
			time.Sleep(3 * time.Second)
			if l := c.leader(); l.cfg.maxLevel != oldLevel || l.Term() != term+2 {
				t.Fatalf("%d upgraded: %s leads in term %d, want an old member in term %d", upgrades, l.nodeID, l.Term(), term+2)
			}
			c.checkLevel(oldLevel)

			for _, n := range upgraded {
				cfg := c.stop(n)
				cfg.maxLevel = oldLevel
				c.start(cfg)
				c.waitConverged(c.leader())
			}
			acquire(t, c.leader().Replica, 1)
		})
	}
}

// mutedService stops answering About once isMuted is set, while raft keeps working.
type mutedService struct {
	peerpb.PeerServiceServer
	isMuted *atomic.Bool
}

func (s mutedService) About(ctx context.Context, req *peerpb.AboutRequest) (*peerpb.AboutResponse, error) {
	if s.isMuted.Load() {
		return nil, errors.New("muted")
	}
	return s.PeerServiceServer.About(ctx, req)
}

// TestMinorityDoesNotRaiseLevel elects the only upgraded voter while the old ones hide their builds. A raise
// would stop both of them. An upgraded learner must not complete the majority.
func TestMinorityDoesNotRaiseLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isMuted atomic.Bool
		c := newOldCluster(t, oldLevel, func(cfg *Config) {
			cfg.wrapService = func(s peerpb.PeerServiceServer) peerpb.PeerServiceServer { return mutedService{s, &isMuted} }
		})
		old := c.leader()
		voter, _ := c.upgrade(c.nodes[c.others(old)[0]])
		learner := c.start(Config{NodeID: "n4", PeerAddress: memnet.Address(), Join: true})
		if _, err := old.AddMember("n4", learner.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		c.waitConverged(old)

		isMuted.Store(true)
		forceTransfer(t, old, voter)
		time.Sleep(10 * time.Second)
		if voter.raft.State() != raft.Leader || voter.reportedState().Leader {
			t.Errorf("the upgraded voter is %v and reports %+v, want a leader that does not serve", voter.raft.State(), voter.reportedState())
		}
		c.checkLevel(oldLevel)
	})
}

func TestStoppedClusterUpgradesWithoutOneMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOldCluster(t, oldLevel, nil)
		configs := []Config{c.stop(c.nodes["n1"]), c.stop(c.nodes["n2"]), c.stop(c.nodes["n3"])}
		for _, cfg := range configs[:2] {
			cfg.maxLevel = machine.NewestLevel
			c.start(cfg)
		}
		l := c.leader()
		if level, locks := l.store.Level(), countLocks(t, l.store); level != machine.OldestServedLevel || locks != 1 {
			t.Errorf("it serves at level %d with %d locks, want level %d and 1 lock", level, locks, machine.OldestServedLevel)
		}

		late := c.start(configs[2])
		<-late.done
		if !errors.As(late.Err(), new(*LevelError)) {
			t.Errorf("the member that returned with its old build stopped with %v, want a LevelError", late.Err())
		}
		acquire(t, c.leader().Replica, 1)
	})
}

// TestOnlyTheFirstRaiseSkipsAbsentMembers runs a build that supports a level above the lowest one that it serves.
func TestOnlyTheFirstRaiseSkipsAbsentMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lowestServed = machine.NewestLevel - 1
		c := newOldCluster(t, lowestServed-1, nil)
		configs := []Config{c.stop(c.nodes["n1"]), c.stop(c.nodes["n2"]), c.stop(c.nodes["n3"])}
		c.alter = func(cfg *Config) { cfg.minLevel, cfg.maxLevel = lowestServed, machine.NewestLevel }
		c.start(configs[0])
		c.start(configs[1])
		l := c.leader()
		time.Sleep(time.Minute)
		c.checkLevel(lowestServed)
		c.start(configs[2])
		waitForLevel(t, l.Replica, machine.NewestLevel)
	})
}
