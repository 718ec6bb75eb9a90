package replica

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// wantReplaced checks that a member of an old cluster has stopped for a new one without ever
// leading, and that it stays down.
func (c *cluster) wantReplaced(old, by *node) {
	c.t.Helper()
	check := func(when string, err error) {
		c.t.Helper()
		want := "belongs to cluster " + by.ClusterID() + ", which has replaced it"
		if err == nil || !strings.Contains(err.Error(), want) || !errors.As(err, new(permanentError)) {
			c.t.Fatalf("%s %s: %v; want a permanent error with %q", old.nodeID, when, err, want)
		}
	}
	eventually(c.t, old.nodeID+" stops", func() bool { return old.Err() != nil })
	check("stopped", old.Err())
	_, err := c.tryStart(c.stop(old))
	check("restarted", err)
}

// saveBackup returns a backup of a stopped member.
func saveBackup(t *testing.T, cfg Config) []byte {
	t.Helper()
	var backup bytes.Buffer
	if _, err := BackupDirectory(cfg.Dir, &backup, "", time.Now()); err != nil {
		t.Fatal(err)
	}
	return backup.Bytes()
}

// startRestored restores a backup into an empty directory, starts a member on it, and grants a lock.
func (c *cluster) startRestored(backup []byte, cfg Config) *node {
	c.t.Helper()
	cfg.Dir, cfg.InitialCluster = filepath.Join(c.t.TempDir(), "restored"), nil
	if _, err := Restore(RestoreConfig{HoldersStopped: true, Dir: cfg.Dir, From: bytes.NewReader(backup), NodeID: cfg.NodeID, Now: time.Now()}); err != nil {
		c.t.Fatal(err)
	}
	n := c.start(cfg)
	eventually(c.t, "the restored member leads", func() bool { return n.reportedState().Leader })
	acquire(c.t, n.Replica, 1)
	return n
}

// addAbsentLearner ends the time in which a restored member is alone, and would stop for its old cluster.
func (c *cluster) addAbsentLearner(leader *node) {
	c.t.Helper()
	if _, err := leader.AddMember(string(peer.ID("absent", peer.RandomID())), memnet.Address(), ""); err != nil {
		c.t.Fatal(err)
	}
}

// TestOldMembersDoNotStart covers the ways in which a new cluster can come to be at an old member's address.
func TestOldMembersDoNotStart(t *testing.T) {
	grants := 0
	recoverAt := func(c *cluster, cfg Config) *node {
		if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: cfg.Dir, Now: time.Now()}); err != nil {
			c.t.Fatal(err)
		}
		n := c.start(cfg)
		grants++
		acquire(c.t, c.leader().Replica, 10+grants)
		return n
	}
	for name, rebuild := range map[string]func(*cluster, Config) *node{
		"recovered, with a learner": func(c *cluster, cfg Config) *node {
			n := recoverAt(c, cfg)
			c.addLearner("n4")
			return n
		},
		"recovered, and alone for a day": func(c *cluster, cfg Config) *node {
			c.stop(recoverAt(c, cfg))
			time.Sleep(youngHistory)
			c.start(cfg)
			return c.leader()
		},
		"recovered again today": func(c *cluster, cfg Config) *node {
			c.stop(recoverAt(c, cfg))
			time.Sleep(youngHistory)
			return recoverAt(c, cfg)
		},
		"restored under another name": func(c *cluster, cfg Config) *node {
			cfg.NodeID = "other"
			n := c.startRestored(saveBackup(c.t, cfg), cfg)
			c.addVoter("n4")
			return n
		},
		"restored elsewhere, and the host reused": func(c *cluster, cfg Config) *node {
			leader := c.startRestored(saveBackup(c.t, cfg), Config{NodeID: "n4", PeerAddress: memnet.Address()})
			n := c.start(Config{NodeID: cfg.NodeID, PeerAddress: cfg.PeerAddress, Join: true})
			if _, err := leader.AddMember(n.MemberID(), cfg.PeerAddress, ""); err != nil {
				c.t.Fatal(err)
			}
			c.waitConverged(leader)
			return n
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _, configs := recoveredMembers(t)
				rebuilt := rebuild(c, configs["n1"])
				for _, name := range []string{"n2", "n3"} {
					cfg := configs[name]
					cfg.InitialCluster = nil // as if it had joined
					old := c.start(cfg)
					if err := old.ForeignPeers(); err == nil {
						t.Errorf("%s may serve", name)
					}
					c.wantReplaced(old, rebuilt)
				}
				acquire(t, c.leader().Replica, 2)
			})
		})
	}
}

// TestOldMembersStopWhenTheNetworkHeals covers members that were only cut off. They stop before they elect a leader.
func TestOldMembersStopWhenTheNetworkHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n1")
		cut := append(bothDirections("n2", "n1", "n3"), bothDirections("n3", "n1")...)
		c.net.set(true, cut...)
		n1, n2, n3 := c.start(configs["n1"]), c.start(configs["n2"]), c.start(configs["n3"])
		c.addVoter("n4")
		time.Sleep(time.Minute)
		c.net.set(false, cut...)
		for _, old := range []*node{n2, n3} {
			c.wantReplaced(old, n1)
			if old.leadership.hasLed.Load() {
				t.Errorf("%s has led the old cluster", old.nodeID)
			}
		}
	})
}

// TestEarlierRestoreIsReplaced restores one backup twice. The members of the first cluster stop for the second, and not the reverse.
func TestEarlierRestoreIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t)
		backup := saveBackup(t, configs["n1"])
		first := c.startRestored(backup, configs["n1"])
		oldMember := c.stop(c.addVoter("n4"))
		oldLeader := c.stop(first)
		second := c.startRestored(backup, configs["n1"])
		c.addVoter("n5")
		c.wantReplaced(c.start(oldMember), second)

		c.stop(second)
		c.start(oldLeader)
		time.Sleep(time.Minute)
		if err := c.nodes["n5"].Err(); err != nil {
			t.Errorf("a member of the later cluster stopped: %v", err)
		}
	})
}

// TestHarmlessCopiesStopNobody runs another cluster where a running one looks for a member.
func TestHarmlessCopiesStopNobody(t *testing.T) {
	for name, start := range map[string]func(*cluster, Config){
		"an unrelated cluster": func(c *cluster, cfg Config) {
			other, _, configs := recoveredMembers(c.t)
			other.addAbsentLearner(other.startRestored(saveBackup(c.t, configs["n1"]), cfg))
		},
		"a restored copy, reached through stale DNS": func(c *cluster, cfg Config) {
			cfg.PeerListen, cfg.PeerAddress = cfg.PeerAddress, memnet.Address()
			c.addAbsentLearner(c.startRestored(saveBackup(c.t, cfg), cfg))
		},
		"a recovery that was never used": func(c *cluster, cfg Config) {
			if _, err := Recover(RestoreConfig{Dir: cfg.Dir, Now: time.Now().Add(-2 * youngHistory)}); err != nil {
				c.t.Fatal(err)
			}
			c.start(cfg)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _, configs := recoveredMembers(t)
				start(c, configs["n1"])
				var dialedCopy atomic.Bool
				c.net.mu.Lock()
				c.net.dialed = func(from, address string) {
					if from != "n1" && address == configs["n1"].PeerAddress {
						dialedCopy.Store(true)
					}
				}
				c.net.mu.Unlock()
				members := []*node{c.start(configs["n2"]), c.start(configs["n3"])}
				time.Sleep(time.Minute)
				if !dialedCopy.Load() {
					t.Error("no member dialed the other cluster")
				}
				for _, n := range members {
					if err := n.Err(); err != nil {
						t.Errorf("%s stopped: %v", n.nodeID, err)
					}
				}
			})
		})
	}
}

// TestMistypedAddressOfCopyStopsNobody points a running cluster at a copy that was restored for a test.
func TestMistypedAddressOfCopyStopsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t)
		backup := saveBackup(t, configs["n3"])
		members := []*node{c.start(configs["n1"]), c.start(configs["n2"])}
		leader := c.leader()
		copied := c.startRestored(backup, Config{NodeID: "copy", PeerAddress: memnet.Address()})
		c.addAbsentLearner(copied)
		if _, err := leader.AddMember("n3", copied.cfg.PeerAddress, ""); err == nil {
			t.Error("n3 was moved to the copy's address")
		}
		if _, err := leader.AddMember(string(peer.ID("n4", peer.RandomID())), copied.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		for _, n := range members {
			if err := n.Err(); err != nil {
				t.Errorf("%s stopped: %v", n.nodeID, err)
			}
		}
	})
}

// TestReplacementNeedsCertificate checks that only a server with a certificate for a member's host stops the old members.
func TestReplacementNeedsCertificate(t *testing.T) {
	for certifiedHost, stops := range map[string]bool{"n1.test": true, "other.test": false} {
		t.Run(certifiedHost, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sleepUntilTokenEpoch()
				certify := useHostOnlyCertificates(t)
				c := newCluster(t, 3, certify)
				acquire(t, c.leader().Replica, 0)
				c.waitConverged(c.leader())
				n1, n2 := c.stop(c.nodes["n1"]), c.stop(c.nodes["n2"])
				c.stop(c.nodes["n3"])
				c.alter = func(cfg *Config) {
					certify(cfg)
					if cfg.NodeID == "new" {
						certified := Config{PeerAddress: certifiedHost + ":1"}
						certify(&certified)
						cfg.PeerTLS = certified.PeerTLS
					}
				}
				rebuilt := c.startRestored(saveBackup(t, n1), Config{NodeID: "new", PeerAddress: n1.PeerAddress})
				c.addAbsentLearner(rebuilt)
				if err := c.start(n2).ForeignPeers(); (err != nil) != stops {
					t.Errorf("ForeignPeers = %v, want an error: %t", err, stops)
				}
			})
		})
	}
}
