package replica

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/test/memnet"
)

// recoveredMembers is a cluster of three, stopped, of which each of the named members was then
// made a cluster of its own. It returns how to start each.
func recoveredMembers(t *testing.T, names ...string) (c *cluster, old string, configs map[string]Config) {
	t.Helper()
	sleepUntilHistories()
	c = newCluster(t, 3, nil)
	acquire(t, c.leader().Replica, 0)
	old = c.leader().ClusterID()
	configs = make(map[string]Config)
	for _, id := range []string{"n1", "n2", "n3"} {
		eventually(t, id+" knows its cluster", func() bool { return c.nodes[id].ClusterID() == old })
	}
	for _, id := range []string{"n1", "n2", "n3"} {
		configs[id] = c.stop(c.nodes[id])
	}
	for i, id := range names {
		if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: configs[id].Dir, Now: time.Now().Add(time.Duration(i) * time.Millisecond)}); err != nil {
			t.Fatal(err)
		}
	}
	return c, old, configs
}

// TestARecoveredMemberGivesWay: a member that was made a cluster of its own by mistake
// stops once the others have a leader, however it was recovered and started, and does not
// start again when they have none, until it is recovered again. One of them alone neither
// stops it nor keeps it from starting.
func TestARecoveredMemberGivesWay(t *testing.T) {
	for name, test := range map[string]struct {
		recovered []string
		alter     func(*Config)
	}{
		"once":                     {[]string{"n1"}, func(*Config) {}},
		"twice":                    {[]string{"n1", "n1"}, func(*Config) {}},
		"at another address":       {[]string{"n1"}, func(cfg *Config) { cfg.PeerAddress = memnet.Address() }},
		"without a peer address":   {[]string{"n1"}, func(cfg *Config) { cfg.PeerAddress = "" }},
		"with the list of the old": {[]string{"n1"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, old, configs := recoveredMembers(t, test.recovered...)
				alone := configs["n1"]
				if test.alter != nil {
					alone.InitialCluster = nil
					test.alter(&alone)
				}
				mayServe := func(n *node, why string) {
					t.Helper()
					if err := n.ForeignPeers(); err != nil {
						t.Errorf("%s: %v", why, err)
					}
				}
				givesWay := func(err error) {
					t.Helper()
					if err == nil || !strings.Contains(err.Error(), "is of cluster "+old) {
						t.Fatalf("it stopped with %v", err)
					}
				}
				n1 := c.start(alone)
				acquire(t, c.leader().Replica, 1)
				n2 := c.start(configs["n2"])
				mayServe(n1, "n2 is alone")
				mayServe(n2, "n1 keeps n2 from its cluster")
				acquire(t, n1.Replica, 2)
				n3 := c.start(configs["n3"])
				givesWay(stops(t, n1))
				c.stop(n1)
				_, err := c.tryStart(alone)
				givesWay(err)
				c.stop(n3)
				eventually(t, "the old cluster has no leader", func() bool { return n2.raft.State() != raft.Leader })
				_, err = c.tryStart(alone)
				givesWay(err)
				if way := "distlock cluster recover --data-dir " + alone.Dir; !strings.Contains(err.Error(), way) {
					t.Errorf("it does not say how it goes on: %v", err)
				}
				if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: alone.Dir, Now: time.Now()}); err != nil {
					t.Fatal(err)
				}
				n1 = c.start(alone)
				mayServe(n1, "n2 is alone again")
				acquire(t, c.leader().Replica, 3)
			})
		})
	}
}

// TestWhoGivesWayOnAFullDiskStops, although it cannot write that down: it finds its old cluster
// again when it is started again.
func TestWhoGivesWayOnAFullDiskStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, old, configs := recoveredMembers(t, "n1")
		n1 := c.start(configs["n1"])
		acquire(t, c.leader().Replica, 1)
		full := filepath.Join(n1.cfg.Dir, datadir.IdentityFile+".tmp") // nothing can be written there
		if err := os.Mkdir(full, 0o700); err != nil {
			t.Fatal(err)
		}
		c.start(configs["n2"])
		c.start(configs["n3"])
		givesWay := func() {
			t.Helper()
			if err := stops(t, n1); err == nil || !strings.Contains(err.Error(), "is of cluster "+old) {
				t.Fatalf("it stopped with %v", err)
			}
			c.stop(n1)
		}
		givesWay()
		if err := os.Remove(full); err != nil {
			t.Fatal(err)
		}
		n1 = c.start(configs["n1"])
		givesWay()
	})
}

// removedMember is a cluster of three whose member n1 was removed while it was down, and was
// then made a cluster of its own by mistake. It returns how to start that.
func removedMember(t *testing.T) (c *cluster, n1 Config) {
	t.Helper()
	sleepUntilHistories()
	c = newCluster(t, 3, nil)
	acquire(t, c.leader().Replica, 0)
	eventually(t, "n1 knows its cluster", func() bool { return c.nodes["n1"].ClusterID() != "" })
	n1 = c.stop(c.nodes["n1"])
	eventually(t, "n1 is removed", func() bool { return c.leader().RemoveMember("n1") == nil })
	if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: n1.Dir, Now: time.Now()}); err != nil {
		t.Fatal(err)
	}
	n1.InitialCluster = nil
	return c, n1
}

// leads adds a new member, and makes it the leader.
func (c *cluster) leads(name, address string) *node {
	c.t.Helper()
	n := c.start(Config{NodeID: name, PeerAddress: address, Join: true})
	eventually(c.t, name+" is added", func() bool {
		_, err := c.leader(name).AddMember(n.MemberID(), address, "")
		return err == nil
	})
	eventually(c.t, name+" votes", func() bool { return c.leader().PromoteMember(name) == nil })
	eventually(c.t, name+" leads", func() bool {
		c.leader().TransferLeadership(name)
		return n.told().Leader
	})
	return n
}

// meetsNewLeader starts a member that was recovered by mistake while a new member leads its
// old cluster, and expects that it gives way. The new one may have its address: a name that
// leads to another machine now.
func meetsNewLeader(t *testing.T, name, advice string) {
	for _, same := range []bool{false, true} {
		t.Run(fmt.Sprintf("same address %t", same), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, n1 := removedMember(t)
				address := memnet.Address()
				if same {
					address, n1.PeerListen = n1.PeerAddress, address
				}
				next := c.leads(name, address)
				err := stops(t, c.start(n1))
				if err == nil || !strings.Contains(err.Error(), "is of cluster "+next.ClusterID()) || !strings.Contains(err.Error(), advice) {
					t.Errorf("it stopped with %v", err)
				}
			})
		})
	}
}

// TestARecoveredMemberFindsNewMembers: the old cluster's leader is a member that came after
// the one that was recovered by mistake had been removed.
func TestARecoveredMemberFindsNewMembers(t *testing.T) {
	meetsNewLeader(t, "n4", "start it with an empty directory and --join")
}

// TestARecoveredMemberMeetsItsSuccessor: the old cluster's leader has the name of the member
// that was recovered by mistake, which it has replaced.
func TestARecoveredMemberMeetsItsSuccessor(t *testing.T) {
	meetsNewLeader(t, "n1", "another --node-id")
}

// TestTheAdviceToARecoveredMemberKeepsItsSuccessor: what it had is of no use where another
// member has replaced it, and that one is not to be removed, also when nobody can tell any more
// which of the two it was.
func TestTheAdviceToARecoveredMemberKeepsItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, cfg := removedMember(t)
		next := c.start(Config{NodeID: "n1", PeerAddress: memnet.Address(), Join: true})
		if _, err := c.leader().AddMember(next.MemberID(), next.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		n1 := c.start(cfg)
		stops(t, n1)
		c.stop(n1)
		says := func(advice string) {
			t.Helper()
			if _, err := c.tryStart(cfg); err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("it ended with %v", err)
			}
		}
		says("to keep the other, start it with an empty directory, --join and another --node-id")
		aside, err := filepath.Glob(filepath.Join(cfg.Dir, datadir.Aside+"*"))
		if err != nil || len(aside) != 1 {
			t.Fatal(aside, err)
		}
		if err := os.RemoveAll(aside[0]); err != nil {
			t.Fatal(err)
		}
		says("if no other n1 runs, distlock cluster remove n1")
	})
}

// TestTheWayBackOfARecoveredMember: it says where its old directory is, and the old
// cluster lets it in with that, also when it was recovered twice.
func TestTheWayBackOfARecoveredMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n1")
		c.start(configs["n2"])
		c.start(configs["n3"])
		n1 := c.start(configs["n1"])
		err := stops(t, n1)
		cfg := c.stop(n1)
		_, advice, _ := strings.Cut(err.Error(), "to keep the other, move ")
		old, _, found := strings.Cut(advice, " out of this directory")
		if !found {
			t.Fatalf("it stopped with %v", err)
		}
		cfg.Dir = filepath.Join(t.TempDir(), "old")
		if err := os.Rename(old, cfg.Dir); err != nil {
			t.Fatal(err)
		}
		c.start(cfg)
		acquire(t, c.leader().Replica, 1)
		c.same(c.leader())
	})
}

// TestTheWayBackKeepsTokensRising: a recovered member that has granted locks says how its old
// cluster goes on above their tokens, also with a clock that was ahead when it was recovered.
func TestTheWayBackKeepsTokensRising(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, old, configs := recoveredMembers(t)
		if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: configs["n1"].Dir, Now: time.Now().Add(time.Hour)}); err != nil {
			t.Fatal(err)
		}
		n1 := c.start(configs["n1"])
		acquire(t, c.leader().Replica, 1)
		granted := n1.store.View().LastToken()
		c.start(configs["n2"])
		c.start(configs["n3"])
		err := stops(t, n1)
		cfg := c.stop(n1)
		if way := "restore FILE --data-dir " + cfg.Dir + " --node-id n1 --force"; err == nil || !strings.Contains(err.Error(), way) {
			t.Fatalf("it stopped with %v", err)
		}
		var b bytes.Buffer
		if err := c.leader().Backup(&b); err != nil {
			t.Fatal(err)
		}
		c.stop(c.nodes["n2"])
		c.stop(c.nodes["n3"])
		if _, err := Restore(RestoreConfig{HoldersStopped: true, Dir: cfg.Dir, From: &b, NodeID: "n1", Force: true, Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		cfg.InitialCluster = nil
		n1 = c.start(cfg)
		acquire(t, c.leader().Replica, 2)
		if now := n1.store.View().LastToken(); now <= granted || n1.Restored().ClusterID != old {
			t.Errorf("token %d after %d, from cluster %s", now, granted, n1.Restored().ClusterID)
		}
	})
}

// TestARestoredMemberHearsOfOthers: it knew no members, and one of its old cluster that has
// no leader looks for it.
func TestARestoredMemberHearsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilHistories()
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.same(l)
		var b bytes.Buffer
		if err := l.Backup(&b); err != nil {
			t.Fatal(err)
		}
		n2 := c.stop(c.nodes["n2"])
		n1 := c.stop(c.nodes["n1"])
		c.stop(c.nodes["n3"])
		n1.Dir, n1.InitialCluster = filepath.Join(t.TempDir(), "restored"), nil
		if _, err := Restore(RestoreConfig{HoldersStopped: true, Dir: n1.Dir, From: &b, NodeID: "n1", PeerAddress: n1.PeerAddress, Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		restored := c.start(n1)
		c.start(n2)
		eventually(t, "n2 looks for n1", func() bool {
			restored.supersession.mu.Lock()
			defer restored.supersession.mu.Unlock()
			return restored.supersession.caller != ""
		})
		if err := restored.supersession.check(); err != nil {
			t.Error(err)
		}
		eventually(t, "n1 leads", func() bool { return restored.told().Leader })
		acquire(t, restored.Replica, 1)
	})
}

// TestARecoveredClusterThatHasGrownStays: the old cluster does not stop a new one that
// has other members, and keeps none of them from starting.
func TestARecoveredClusterThatHasGrownStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1")
		n1 := c.start(configs["n1"])
		leader := c.leader()
		n4 := c.start(Config{NodeID: "n4", PeerAddress: memnet.Address(), Join: true})
		if _, err := leader.AddMember(n4.MemberID(), n4.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "n4 votes", func() bool { return leader.PromoteMember("n4") == nil })
		n2 := c.start(configs["n2"])
		n3 := c.start(configs["n3"])
		eventually(t, "the old cluster has a leader", func() bool { return n2.told().Leader || n3.told().Leader })
		if err := n1.supersession.check(); err != nil {
			t.Error(err)
		}
		c.stop(n1)
		n1 = c.start(configs["n1"])
		if err := n1.ForeignPeers(); err != nil {
			t.Error(err)
		}
	})
}

// TestALaterRecoveredMemberStays: of two members that were both made clusters of their
// own, the one goes on whose tokens are higher.
func TestALaterRecoveredMemberStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n2")
		n2 := c.start(configs["n2"])
		acquire(t, c.leader().Replica, 1)
		n1 := c.start(configs["n1"])
		if err := stops(t, n1); err == nil || !strings.Contains(err.Error(), "is of cluster "+n2.ClusterID()) {
			t.Fatalf("it stopped with %v", err)
		}
		c.stop(n1)
		if _, err := c.tryStart(configs["n1"]); err == nil {
			t.Error("it starts again")
		}
		if err := n2.supersession.check(); err != nil {
			t.Error(err)
		}
		acquire(t, n2.Replica, 2)
	})
}

// TestTheMemberThatServedLaterStays: of two members that were both made clusters of their own
// the one goes on that was served later: its tokens are higher, whichever was recovered later.
func TestTheMemberThatServedLaterStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n2")
		c.net.set(true, both("n1", "n2")...)
		n2 := c.start(configs["n2"])
		acquire(t, c.leader().Replica, 1)
		n1 := c.start(configs["n1"])
		acquire(t, c.leader("n2").Replica, 1)
		if first, later := n2.store.View().LastToken(), n1.store.View().LastToken(); later <= first {
			t.Fatalf("token %d was granted after %d", later, first)
		}
		c.net.set(false, both("n1", "n2")...)
		if err := stops(t, n2); err == nil || !strings.Contains(err.Error(), "is of cluster "+n1.ClusterID()) {
			t.Errorf("it stopped with %v", err)
		}
		acquire(t, n1.Replica, 2)
	})
}

// TestRestoredMemberStopsForItsOldCluster: a node restored into an empty directory knows no
// members. It learns of them when they dial it, and stays down once they have a leader.
func TestRestoredMemberStopsForItsOldCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilHistories()
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.same(l)
		var backup bytes.Buffer
		if err := l.Backup(&backup); err != nil {
			t.Fatal(err)
		}
		cfg := c.stop(c.nodes[c.others(l)[0]])
		cfg.Dir, cfg.InitialCluster = filepath.Join(t.TempDir(), "restored"), nil
		if _, err := Restore(RestoreConfig{HoldersStopped: true, Dir: cfg.Dir, From: &backup, NodeID: cfg.NodeID, PeerAddress: cfg.PeerAddress, Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		restored := c.start(cfg)
		if err := stops(t, restored); err == nil || !strings.Contains(err.Error(), "is of cluster "+l.ClusterID()) {
			t.Fatalf("it stopped with %v", err)
		}
		c.stop(restored)
		if _, err := c.tryStart(cfg); err == nil {
			t.Error("it started again")
		}
	})
}
