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

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// recoveredMembers stops a three-member cluster and recovers each named member as a separate
// cluster. It returns the configs for starting each member.
func recoveredMembers(t *testing.T, names ...string) (c *cluster, old string, configs map[string]Config) {
	t.Helper()
	sleepUntilTokenEpoch()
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

// TestRecoveredMemberIsSuperseded checks that a member recovered by mistake stops once the
// others have a leader, however it was recovered and started. It stays down, even if they lose
// their leader, until it is reinstated. A single old member neither stops it nor prevents
// it from starting.
func TestRecoveredMemberIsSuperseded(t *testing.T) {
	for name, test := range map[string]struct {
		recovered []string
		alter     func(*Config)
	}{
		"once":                     {[]string{"n1"}, func(*Config) {}},
		"twice":                    {[]string{"n1", "n1"}, func(*Config) {}},
		"at another address":       {[]string{"n1"}, func(cfg *Config) { cfg.PeerAddress = memnet.Address() }},
		"without a peer address":   {[]string{"n1"}, func(cfg *Config) { cfg.PeerAddress = "" }},
		"with the old member list": {[]string{"n1"}, nil},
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
				wantSuperseded := func(err error) {
					t.Helper()
					if err == nil || !strings.Contains(err.Error(), "belongs to cluster "+old) {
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
				wantSuperseded(waitStopped(t, n1))
				c.stop(n1)
				_, err := c.tryStart(alone)
				wantSuperseded(err)
				c.stop(n3)
				eventually(t, "the old cluster has no leader", func() bool { return n2.raft.State() != raft.Leader })
				_, err = c.tryStart(alone)
				wantSuperseded(err)
				if way := "distlock cluster reinstate --data-dir " + alone.Dir; !strings.Contains(err.Error(), way) {
					t.Errorf("the error does not say how to proceed: %v", err)
				}
				if _, err := Reinstate(alone.Dir); err != nil {
					t.Fatal(err)
				}
				n1 = c.start(alone)
				mayServe(n1, "n2 is alone again")
				acquire(t, c.leader().Replica, 3)
			})
		})
	}
}

// TestSupersededNodeStopsOnFullDisk checks that a superseded node stops even if it cannot record
// that, and finds its old cluster again after a restart.
func TestSupersededNodeStopsOnFullDisk(t *testing.T) {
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
		wantSuperseded := func() {
			t.Helper()
			if err := waitStopped(t, n1); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+old) {
				t.Fatalf("it stopped with %v", err)
			}
			c.stop(n1)
		}
		wantSuperseded()
		if err := os.Remove(full); err != nil {
			t.Fatal(err)
		}
		n1 = c.start(configs["n1"])
		wantSuperseded()
	})
}

// removedMember returns a three-member cluster whose member n1 was removed while down and then
// recovered by mistake, along with n1's config.
func removedMember(t *testing.T) (c *cluster, n1 Config) {
	t.Helper()
	sleepUntilTokenEpoch()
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

// addLeader adds a new member and makes it the leader.
func (c *cluster) addLeader(name, address string) *node {
	c.t.Helper()
	n := c.start(Config{NodeID: name, PeerAddress: address, Join: true})
	eventually(c.t, name+" is added", func() bool {
		_, err := c.leader(name).AddMember(n.MemberID(), address, "")
		return err == nil
	})
	eventually(c.t, name+" votes", func() bool { return c.leader().PromoteMember(name) == nil })
	eventually(c.t, name+" leads", func() bool {
		c.leader().TransferLeadership(name)
		return n.reportedState().Leader
	})
	return n
}

// testSupersededByNewLeader starts a member that was recovered by mistake while a new member
// leads its old cluster, and expects it to stop. The new member may have the same address, as
// when a host name is pointed at another machine.
func testSupersededByNewLeader(t *testing.T, name, advice string) {
	for _, same := range []bool{false, true} {
		t.Run(fmt.Sprintf("same address %t", same), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, n1 := removedMember(t)
				address := memnet.Address()
				if same {
					address, n1.PeerListen = n1.PeerAddress, address
				}
				next := c.addLeader(name, address)
				err := waitStopped(t, c.start(n1))
				if err == nil || !strings.Contains(err.Error(), "belongs to cluster "+next.ClusterID()) || !strings.Contains(err.Error(), advice) {
					t.Errorf("it stopped with %v", err)
				}
			})
		})
	}
}

// TestRecoveredMemberFindsNewMembers covers an old cluster whose leader joined after the
// mistakenly recovered member was removed.
func TestRecoveredMemberFindsNewMembers(t *testing.T) {
	testSupersededByNewLeader(t, "n4", "move this directory aside, and start the member with a new one and --join instead of --initial-cluster")
}

// TestRecoveredMemberFindsItsReplacement covers an old cluster whose leader replaced the
// mistakenly recovered member under the same name.
func TestRecoveredMemberFindsItsReplacement(t *testing.T) {
	testSupersededByNewLeader(t, "n1", "another --node-id")
}

// TestRejoinAdviceKeepsReplacement checks the advice for a recovered member that has been
// replaced. Its old directory is useless, and the replacement must not be removed, even if the
// two can no longer be told apart.
func TestRejoinAdviceKeepsReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, cfg := removedMember(t)
		next := c.start(Config{NodeID: "n1", PeerAddress: memnet.Address(), Join: true})
		if _, err := c.leader().AddMember(next.MemberID(), next.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		n1 := c.start(cfg)
		waitStopped(t, n1)
		c.stop(n1)
		says := func(advice string) {
			t.Helper()
			if _, err := c.tryStart(cfg); err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("start returned %v", err)
			}
		}
		says("to keep the other, move this directory aside, and start the member with a new one, another --node-id, and --join instead of --initial-cluster")
		aside, err := filepath.Glob(filepath.Join(cfg.Dir, datadir.Aside+"*"))
		if err != nil || len(aside) != 1 {
			t.Fatal(aside, err)
		}
		if err := os.RemoveAll(aside[0]); err != nil {
			t.Fatal(err)
		}
		says("if no other n1 is running, run distlock cluster remove n1")
	})
}

// TestRecoveredMemberRejoinsWithOldDirectory checks that the error names the member's old
// directory, and that the old cluster accepts it, even after two recoveries.
func TestRecoveredMemberRejoinsWithOldDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n1")
		c.start(configs["n2"])
		c.start(configs["n3"])
		n1 := c.start(configs["n1"])
		err := waitStopped(t, n1)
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
		c.waitConverged(c.leader())
	})
}

// TestRejoinAdviceKeepsTokensRising checks that a recovered member that has granted locks
// explains how its old cluster can continue above those tokens, even if the clock was ahead
// during the recovery.
func TestRejoinAdviceKeepsTokensRising(t *testing.T) {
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
		err := waitStopped(t, n1)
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

// TestRestoredMemberIgnoresLeaderlessCluster covers a restored node that knows no members and is
// dialed by a member of its old cluster, which has no leader.
func TestRestoredMemberIgnoresLeaderlessCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilTokenEpoch()
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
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
		eventually(t, "n2 dials n1", func() bool {
			restored.supersession.mu.Lock()
			defer restored.supersession.mu.Unlock()
			return restored.supersession.caller.Address != ""
		})
		if err := restored.supersession.check(); err != nil {
			t.Error(err)
		}
		eventually(t, "n1 leads", func() bool { return restored.reportedState().Leader })
		acquire(t, restored.Replica, 1)
	})
}

// TestHigherTokensWinSupersession checks that when two members are recovered separately, the one
// with the higher tokens continues.
func TestHigherTokensWinSupersession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n2")
		n2 := c.start(configs["n2"])
		acquire(t, c.leader().Replica, 1)
		n1 := c.start(configs["n1"])
		if err := waitStopped(t, n1); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+n2.ClusterID()) {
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

// TestLaterServedMemberWinsSupersession checks that when two members are recovered separately,
// the one that was served later continues. Its tokens are higher, regardless of recovery order.
func TestLaterServedMemberWinsSupersession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1", "n2")
		c.net.set(true, bothDirections("n1", "n2")...)
		n2 := c.start(configs["n2"])
		acquire(t, c.leader().Replica, 1)
		n1 := c.start(configs["n1"])
		acquire(t, c.leader("n2").Replica, 1)
		if first, later := n2.store.View().LastToken(), n1.store.View().LastToken(); later <= first {
			t.Fatalf("token %d was granted after %d", later, first)
		}
		c.net.set(false, bothDirections("n1", "n2")...)
		if err := waitStopped(t, n2); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+n1.ClusterID()) {
			t.Errorf("it stopped with %v", err)
		}
		acquire(t, n1.Replica, 2)
	})
}

// TestRestoredMemberStopsForItsOldCluster covers a node restored into an empty directory, which
// knows no members. It learns of them when they dial it, and stays down once they have a leader.
func TestRestoredMemberStopsForItsOldCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilTokenEpoch()
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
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
		if err := waitStopped(t, restored); err == nil || !strings.Contains(err.Error(), "belongs to cluster "+l.ClusterID()) {
			t.Fatalf("it stopped with %v", err)
		}
		c.stop(restored)
		if _, err := c.tryStart(cfg); err == nil {
			t.Error("it started again")
		}
	})
}
