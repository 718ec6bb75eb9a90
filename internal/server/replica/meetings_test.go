//go:build full

package replica

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// meeting has an old cluster of n1, n2 and n3, and a new one that was made from n1 and has granted a lock. All members are stopped at first.
type meeting struct {
	*cluster
	configs    map[string]Config
	oldID      string
	newID      string
	newMembers []string
	grants     int
}

// The kinds of new clusters.
const (
	aloneToday     = "alone on its first day"
	aloneForADay   = "alone for a day"
	withLearner    = "one voter and a learner"
	twoVoters      = "two voters"
	threeVoters    = "three voters"
	restoredLone   = "restored, one voter and a learner"
	restoredVoters = "restored, three voters"
)

var (
	loneVoters    = []string{aloneForADay, withLearner, restoredLone}
	severalVoters = []string{twoVoters, threeVoters, restoredVoters}
	replacing     = slices.Concat(loneVoters, severalVoters)
	oldMembers    = []string{"n2", "n3"}
)

func newMeeting(t *testing.T, kind string, keepsList bool) *meeting {
	t.Helper()
	c, old, configs := recoveredMembers(t)
	m := &meeting{cluster: c, configs: configs, oldID: old, grants: 10}
	time.Sleep(time.Millisecond)
	if strings.HasPrefix(kind, "restored") {
		c.startRestored(saveBackup(t, configs["n1"]), configs["n1"])
	} else {
		m.recover("n1")
		c.start(configs["n1"])
	}
	m.newID = m.grant().ClusterID()
	switch kind {
	case withLearner, restoredLone:
		c.addLearner("n4")
	case twoVoters:
		c.addVoter("n4")
	case threeVoters, restoredVoters:
		c.addVoter("n4")
		c.addVoter("n5")
	}
	c.waitConverged(c.leader())
	list := configs["n1"].InitialCluster
	for name, n := range c.nodes {
		m.newMembers = append(m.newMembers, name)
		configs[name] = c.stop(n)
	}
	for _, name := range []string{"n1", "n2", "n3"} {
		cfg := configs[name]
		cfg.InitialCluster = nil
		if keepsList {
			cfg.InitialCluster = list
		}
		configs[name] = cfg
	}
	if kind == aloneForADay {
		time.Sleep(youngHistory)
	}
	c.checksPeers = true
	return m
}

func (m *meeting) recover(name string) {
	m.t.Helper()
	if _, err := Recover(RestoreConfig{HoldersStopped: true, Dir: m.configs[name].Dir, Now: time.Now()}); err != nil {
		m.t.Fatal(err)
	}
}

func (m *meeting) boot(names ...string) {
	m.t.Helper()
	for _, name := range names {
		m.start(m.configs[name])
	}
}

func (m *meeting) halt(names ...string) {
	m.t.Helper()
	for _, name := range names {
		m.stop(m.nodes[name])
	}
}

// grant grants a lock in a cluster whose leader is none of the named members, and returns that leader.
func (m *meeting) grant(except ...string) *node {
	m.t.Helper()
	leader := m.leader(except...)
	m.grants++
	acquire(m.t, leader.Replica, m.grants)
	return leader
}

// establish starts the new cluster a day later, and grants a lock there.
func (m *meeting) establish() {
	m.t.Helper()
	time.Sleep(youngHistory)
	m.boot(m.newMembers...)
	m.waitConverged(m.grant())
}

// useOld starts the old cluster, and grants a lock there.
func (m *meeting) useOld() {
	m.t.Helper()
	m.boot(oldMembers...)
	m.grant(m.newMembers...)
}

// separate cuts or restores the links between the named members and the old ones.
func (m *meeting) separate(cut bool, names ...string) {
	for _, name := range names {
		m.net.set(cut, bothDirections(name, oldMembers...)...)
	}
}

// wantOnly checks that in the end, one cluster serves with all its running members, and the other does not.
func (m *meeting) wantOnly(cluster string) {
	m.t.Helper()
	time.Sleep(12 * time.Second)
	serves := false
	for name, n := range m.nodes {
		leads := n.Err() == nil && n.reportedState().Leader
		switch {
		case n.ClusterID() == cluster && n.Err() != nil:
			m.t.Errorf("%s stopped: %v", name, n.Err())
		case n.ClusterID() == cluster:
			serves = serves || leads
		case leads:
			m.t.Errorf("%s leads the other cluster", name)
		case n.ClusterID() == m.oldID && n.Err() == nil:
			m.t.Errorf("old member %s is still running", name)
		}
	}
	if !serves {
		m.t.Errorf("cluster %s does not serve; the old one is %s", cluster, m.oldID)
	}
}

func (m *meeting) wantNeverLed(names ...string) {
	m.t.Helper()
	for _, name := range names {
		if m.nodes[name].leadership.hasLed.Load() {
			m.t.Errorf("%s has served as a leader", name)
		}
	}
}

// meetings has the rows of the table in DESIGN.md, by their numbers.
var meetings = []struct {
	name  string
	kinds []string
	run   func(*meeting)
}{
	{"0 the old cluster is in use, and an established one starts", replacing, func(m *meeting) {
		m.establish()
		m.halt(m.newMembers...)
		m.useOld()
		m.boot(m.newMembers...)
		m.wantOnly(m.newID)
	}},
	{"0 everything boots at once, after a snapshot", []string{aloneToday, threeVoters}, func(m *meeting) {
		m.establish()
		for _, n := range m.nodes {
			if err := n.raft.Snapshot().Error(); err != nil {
				m.t.Fatal(err)
			}
		}
		m.halt(m.newMembers...)
		m.useOld()
		m.halt(oldMembers...)
		m.boot(slices.Concat(oldMembers, m.newMembers)...)
		m.wantOnly(m.newID)
		m.wantNeverLed(oldMembers...)
	}},
	{"1 the old cluster serves, and a mistaken recovery starts", []string{aloneToday}, func(m *meeting) {
		m.useOld()
		m.boot("n1")
		m.wantOnly(m.oldID)
		m.wantNeverLed("n1")
	}},
	{"1 a mistaken recovery serves, and the old cluster starts", []string{aloneToday}, func(m *meeting) {
		m.boot("n1")
		m.grant()
		m.boot(oldMembers...)
		m.wantOnly(m.oldID)
	}},
	{"1 everything boots at once", []string{aloneToday}, func(m *meeting) {
		m.boot("n1", "n2", "n3")
		m.wantOnly(m.oldID)
	}},
	{"2 the old cluster serves, and a minority starts", severalVoters, func(m *meeting) {
		m.useOld()
		m.boot("n1")
		m.wantOnly(m.oldID)
		m.halt("n2")
		m.boot("n2")
		m.wantOnly(m.oldID)
	}},
	{"2 a minority boots with the old cluster", severalVoters, func(m *meeting) {
		began := time.Now()
		m.boot("n1", "n2", "n3")
		m.grant()
		if took := time.Since(began); took > 3*DefaultElectionTimeout {
			m.t.Errorf("the first grant took %v", took)
		}
		m.wantOnly(m.oldID)
	}},
	{"2 the leader has just lost its majority", []string{twoVoters}, func(m *meeting) {
		m.separate(true, m.newMembers...)
		m.useOld()
		m.boot(m.newMembers...)
		eventually(m.t, "n1 leads", func() bool {
			m.leader(oldMembers...).TransferLeadership("n1")
			return m.nodes["n1"].reportedState().Leader
		})
		time.Sleep(5 * time.Second)
		m.net.set(true, bothDirections("n1", "n4")...)
		m.separate(false, m.newMembers...)
		m.wantOnly(m.oldID)
	}},
	{"2 a follower's leader has just lost its majority", []string{twoVoters}, func(m *meeting) {
		m.separate(true, m.newMembers...)
		m.useOld()
		m.boot(m.newMembers...)
		eventually(m.t, "n4 leads", func() bool {
			m.leader(oldMembers...).TransferLeadership("n4")
			return m.nodes["n4"].reportedState().Leader
		})
		time.Sleep(5 * time.Second)
		m.halt("n4")
		m.separate(false, m.newMembers...)
		m.wantOnly(m.oldID)
	}},
	{"3 the old cluster is in use, and the new one starts", replacing, func(m *meeting) {
		m.useOld()
		m.boot(m.newMembers...)
		m.wantOnly(m.oldID)
		m.wantNeverLed(m.newMembers...)
	}},
	{"3 the old cluster is in use under a new leader", replacing, func(m *meeting) {
		m.useOld()
		m.addLeader("n6", memnet.Address())
		m.boot(m.newMembers...)
		m.wantOnly(m.oldID)
		m.wantNeverLed(m.newMembers...)
	}},
	{"3 the new leader is not the member that the old ones dial", []string{restoredVoters}, func(m *meeting) {
		m.useOld()
		m.boot("n1", "n4")
		m.nodes["n1"].retired.Store(true)
		m.wantOnly(m.oldID)
	}},
	{"3 a member that kept running regains its majority", []string{twoVoters}, func(m *meeting) {
		m.boot(m.newMembers...)
		m.grant()
		time.Sleep(time.Second)
		m.net.set(true, bothDirections("n1", "n2", "n3", "n4")...)
		m.useOld()
		time.Sleep(2 * briefOutage)
		m.net.set(false, bothDirections("n1", "n2", "n3", "n4")...)
		m.wantOnly(m.oldID)
	}},
	{"3 everything boots at once, and the old cluster was in use", replacing, func(m *meeting) {
		m.useOld()
		m.halt(oldMembers...)
		m.boot(m.newMembers...)
		m.boot(oldMembers...)
		m.wantOnly(m.oldID)
		m.wantNeverLed(m.newMembers...)
	}},
	{"4 the old cluster serves unused, and a lone voter starts", loneVoters, func(m *meeting) {
		m.boot(oldMembers...)
		m.leader()
		m.boot("n1")
		m.wantOnly(m.oldID)
		m.wantNeverLed("n1")
	}},
	{"5 the old cluster serves unused, and several voters start", severalVoters, func(m *meeting) {
		m.boot(oldMembers...)
		m.leader()
		m.boot(m.newMembers...)
		m.wantOnly(m.newID)
	}},
	{"6 everything boots at once, and the old cluster is unused", replacing, func(m *meeting) {
		m.boot(oldMembers...)
		m.boot(m.newMembers...)
		m.wantOnly(m.newID)
		m.wantNeverLed(oldMembers...)
	}},
	{"7 the new cluster serves, and the old one starts", replacing, func(m *meeting) {
		m.boot(m.newMembers...)
		m.grant()
		m.boot(oldMembers...)
		m.wantOnly(m.newID)
		m.wantNeverLed(oldMembers...)
	}},
	{"7 a lone voter serves without granting, and the old cluster starts", loneVoters, func(m *meeting) {
		m.boot("n1")
		m.leader()
		m.boot(oldMembers...)
		m.wantOnly(m.newID)
		m.wantNeverLed(oldMembers...)
	}},
	{"8 both serve, and the network heals", replacing, func(m *meeting) {
		m.useOld()
		m.separate(true, m.newMembers...)
		m.boot(m.newMembers...)
		m.grant(oldMembers...)
		m.separate(false, m.newMembers...)
		m.wantOnly(m.newID)
	}},
	{"8 both serve, and the new one has a failover before a member returns", []string{threeVoters}, func(m *meeting) {
		m.boot(m.newMembers...)
		m.grant()
		m.separate(true, "n1")
		m.useOld()
		time.Sleep(time.Second)
		m.halt(m.leader(oldMembers...).nodeID)
		m.grant(oldMembers...)
		if m.nodes["n1"] == nil {
			m.boot("n1")
		}
		m.separate(false, "n1")
		m.wantOnly(m.newID)
	}},
}

// TestMeetings runs each row with and without --initial-cluster, and with each kind of new cluster.
func TestMeetings(t *testing.T) {
	for _, row := range meetings {
		for i, kind := range row.kinds {
			lists := []bool{i%2 == 0}
			if i == 0 {
				lists = []bool{true, false}
			}
			for _, keepsList := range lists {
				t.Run(fmt.Sprintf("%s/%s/initial cluster %t", row.name, kind, keepsList), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { row.run(newMeeting(t, kind, keepsList)) })
				})
			}
		}
	}
}

// TestBriefOutageDoesNotWaitForLostHosts checks that only a long outage makes a restored cluster look for its old members.
func TestBriefOutageDoesNotWaitForLostHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeeting(t, restoredVoters, false)
		m.boot(m.newMembers...)
		leader := m.grant()
		for outage, waits := range map[time.Duration]bool{briefOutage - time.Second: false, briefOutage + time.Second: true} {
			began := time.Now()
			leader.downSince.Store(new(began.Add(-outage)))
			if err := leader.supersession.resume(); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); (took >= discoveryTime) != waits {
				t.Errorf("resuming after %v took %v, want a wait for the old members: %t", outage, took, waits)
			}
		}
	})
}

// TestEstablishmentPassesToMembersButNotToRecoveries also checks that an established cluster does not search after an outage.
func TestEstablishmentPassesToMembersButNotToRecoveries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeeting(t, restoredVoters, false)
		m.establish()
		if err := m.leader().raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		added := m.addLeader("n6", memnet.Address())
		began := time.Now()
		added.downSince.Store(new(time.Time))
		if err := added.supersession.resume(); err != nil || time.Since(began) >= discoveryTime {
			t.Errorf("resume = %v after %v, want no wait for the old members", err, time.Since(began))
		}
		m.halt("n1")
		m.recover("n1")
		m.boot("n1")
		m.wantOnly(m.newID)
	})
}

// TestEstablishedClusterStartsBesideEarlierRecovery has the earlier recovery at an address of --initial-cluster.
func TestEstablishedClusterStartsBesideEarlierRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, configs := recoveredMembers(t, "n2", "n1")
		m := &meeting{cluster: c, configs: configs, newMembers: []string{"n1"}}
		m.boot("n2")
		m.grant()
		m.halt("n2")
		m.establish()
		m.halt("n1")
		m.boot("n2")
		m.grant()
		if err := m.start(configs["n1"]).ForeignPeers(); err != nil {
			t.Errorf("ForeignPeers = %v, want nil", err)
		}
	})
}

// TestSnapshotOfEarlierBuildEstablishes loads snapshots that have a hold, but no Established field.
func TestSnapshotOfEarlierBuildEstablishes(t *testing.T) {
	for age, want := range map[time.Duration]bool{youngHistory - time.Second: false, youngHistory + time.Second: true} {
		m := machine.NewAt(0, machine.NewestLevel)
		grant := &machine.Acquire{Request: 1, Names: []string{"job"}, Mode: machine.Exclusive, TTL: 1e9}
		m.Apply(machine.Batch{Stamp: tokenEpoch.Add(age).UnixNano(), Commands: []machine.Command{grant}})
		var saved bytes.Buffer
		if err := (snapshot{note{Origins: []origin{{"old", tokenEpoch}}}, m.Copy()}).write(&saved); err != nil {
			t.Fatal(err)
		}
		f := &fsm{store: lease.NewStore(0), maxLevel: machine.NewestLevel}
		if err := f.Restore(io.NopCloser(&saved)); err != nil || f.note.Established != want {
			t.Errorf("grant after %v: Restore = %v, established = %t, want %t", age, err, f.note.Established, want)
		}
	}
}

// TestUnusedRecoveryStopsAtAnyAge covers a leftover that starts first, and would replace the old cluster with its first grant.
func TestUnusedRecoveryStopsAtAnyAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, old, configs := recoveredMembers(t, "n1")
		m := &meeting{cluster: c, configs: configs, oldID: old}
		time.Sleep(2 * youngHistory)
		m.boot("n1")
		m.leader()
		m.boot(oldMembers...)
		m.wantOnly(old)
	})
}

// TestLastOldMemberRestartsBesideLeftover covers an old cluster that has removed all other members of its --initial-cluster.
func TestLastOldMemberRestartsBesideLeftover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeeting(t, twoVoters, true)
		m.useOld()
		for _, name := range []string{"n1", "n3"} {
			eventually(t, name+" is removed", func() bool {
				m.leader().RemoveMember(name)
				_, isMember := peer.Find(m.nodes["n2"].committedConfiguration().Servers, name)
				return !isMember
			})
		}
		m.halt(oldMembers...)
		m.boot("n1", "n2")
		m.wantOnly(m.oldID)
	})
}

// TestClaimOfEarlierBuildIsVerified passes an old member the reply of a build that sends it without having a majority.
func TestClaimOfEarlierBuildIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeeting(t, twoVoters, true)
		m.checksPeers = false // n2 must stay open after a real handshake has stopped it
		m.boot("n1", "n2")
		n1, n2 := m.nodes["n1"], m.nodes["n2"]
		claim := peer.Reply{ClusterID: m.newID, NodeID: n1.self, Address: n1.cfg.PeerAddress, Descent: n1.supersession.descent()}
		n2.supersession.stopAsReplaced(claim)
		if err := n2.Err(); err != nil {
			t.Fatalf("n2 stopped for a member without a majority: %v", err)
		}
		m.separate(true, "n1")
		m.boot("n4")
		eventually(t, "n4 leads", func() bool {
			m.leader().TransferLeadership("n4")
			return m.nodes["n4"].reportedState().Leader
		})
		time.Sleep(5 * time.Second)
		m.separate(false, "n1")
		if !n2.supersession.earlierBuildServes(claim) {
			t.Error("n2 did not find the new cluster's leader")
		}
	})
}

// TestStoppedOldClusterCanBeRecovered raises the tokens of old members that have stopped for a leftover.
func TestStoppedOldClusterCanBeRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMeeting(t, withLearner, true)
		m.boot("n1")
		leftover := m.grant()
		m.boot(oldMembers...)
		advice := waitStopped(t, m.nodes["n2"]).Error()
		for _, want := range []string{"keep this directory", "Raise the tokens"} {
			if !strings.Contains(advice, want) || strings.Contains(advice, "empty") {
				t.Errorf("advice = %q, want %q and no emptying", advice, want)
			}
		}
		m.halt("n1", "n2", "n3")
		m.recover("n2")
		m.boot("n2")
		if got, seen := m.grant().store.View().LastToken(), leftover.store.View().LastToken(); got <= seen {
			t.Errorf("token = %d, want one above the leftover's %d", got, seen)
		}
	})
}
