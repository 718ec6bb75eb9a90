package replica

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// node is one replica in a test cluster.
type node struct {
	*Replica
	cfg   Config
	store *lease.Store

	mu    sync.Mutex
	state lease.Leadership // as last reported
	done  chan struct{}    // closed when Leadership is closed
}

// cluster is a set of replicas on one network.
type cluster struct {
	t     *testing.T
	net   *network
	nodes map[string]*node
	alter func(*Config)
	// checksPeers makes nodes start as in a server: they serve only after ForeignPeers, and are closed when they stop.
	checksPeers bool
}

// newCluster starts a new cluster with members n1, n2, … and waits until each has the first log
// entry. A member that is stopped before then knows nothing about the cluster.
func newCluster(t *testing.T, n int, alter func(*Config)) *cluster {
	t.Helper()
	c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node), alter: alter}
	members := make(map[string]string)
	for i := range n {
		members[fmt.Sprintf("n%d", i+1)] = memnet.Address()
	}
	for id, address := range members {
		c.start(Config{NodeID: id, PeerAddress: address, InitialCluster: members})
	}
	for id, node := range c.nodes {
		eventually(t, id+" is a member", func() bool { return len(node.configuration().Servers.Servers) == n })
	}
	return c
}

// start starts a node, on a new directory unless cfg names one.
func (c *cluster) start(cfg Config) *node {
	c.t.Helper()
	n, err := c.tryStart(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

func (c *cluster) tryStart(cfg Config) (*node, error) {
	c.t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = filepath.Join(c.t.TempDir(), "data")
	}
	cfg.Store = lease.NewStore(0)
	cfg.SegmentSize = 1 << 20
	cfg.ClientAddress = "client-of-" + cfg.NodeID
	cfg.Listen, cfg.Dial = memnet.Listen, c.net.dialer(cfg.NodeID)
	if c.alter != nil {
		c.alter(&cfg)
	}
	c.net.mu.Lock()
	c.net.ids[cfg.PeerAddress] = cfg.NodeID
	c.net.mu.Unlock()
	r, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	n := &node{Replica: r, cfg: cfg, store: cfg.Store, done: make(chan struct{})}
	checksPeers := c.checksPeers
	go func() {
		defer close(n.done)
		if checksPeers {
			defer r.Close()
			if err := r.ForeignPeers(); err != nil {
				r.life.fail(err)
			}
		}
		for l := range r.Leadership() {
			n.mu.Lock()
			n.state = l
			if l.Hint == cfg.ClientAddress {
				c.t.Errorf("%s redirects clients to itself", cfg.NodeID)
			}
			n.mu.Unlock()
		}
	}()
	c.nodes[cfg.NodeID] = n
	c.t.Cleanup(func() { n.Close(); <-n.done })
	return n, nil
}

// stop stops a node and returns the Config to start it again.
func (c *cluster) stop(n *node) Config {
	c.t.Helper()
	if err := n.Close(); err != nil {
		c.t.Fatal(err)
	}
	<-n.done
	delete(c.nodes, n.nodeID)
	return n.cfg
}

// endpoint returns the ID and address at which other nodes reach this one.
func (n *node) endpoint() peer.Endpoint { return peer.Endpoint{ID: n.self, Address: n.cfg.PeerAddress} }

func (n *node) reportedState() lease.Leadership {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	const atMost = 10 * time.Minute // in synctest's fake time
	for began := time.Now(); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > atMost {
			t.Fatalf("%s: not within %v", what, atMost)
		}
	}
}

// waitUnreachable waits until the leader has noticed that a stopped member is unreachable. Until
// then, raft 1.7.3 may read the member's address for logging while a move changes it.
func (c *cluster) waitUnreachable(leader *node, id string) {
	c.t.Helper()
	member, _ := peer.Find(leader.configuration().Servers, id)
	eventually(c.t, "the leader cannot reach "+id, func() bool { return leader.transport.isUnreachable(member.ID) })
}

// leader waits for a serving leader other than the named nodes.
func (c *cluster) leader(except ...string) (found *node) {
	c.t.Helper()
	eventually(c.t, "a leader", func() bool {
		for id, n := range c.nodes {
			if n.reportedState().Leader && !strings.Contains(strings.Join(except, " "), id) && n.raft.State() == raft.Leader {
				found = n
				return true
			}
		}
		return false
	})
	return found
}

func (c *cluster) others(n *node) (ids []string) {
	for id := range c.nodes {
		if id != n.nodeID {
			ids = append(ids, id)
		}
	}
	return ids
}

// confirm runs one round of confirmation and returns its result.
func (n *node) confirm(term uint64) error {
	done := make(chan error, 1)
	n.Confirm(term, func(err error) { done <- err })
	return <-done
}

func (n *node) bytes() []byte {
	var b bytes.Buffer
	n.store.View().Snapshot(func(chunk []byte) error { b.Write(chunk); return nil })
	return b.Bytes()
}

// waitConverged waits until all nodes know a leader, have applied this leader's log, and their states are
// byte-for-byte equal. A restarted node can have that state before the leader has reached it.
func (c *cluster) waitConverged(leader *node) {
	c.t.Helper()
	for id, n := range c.nodes {
		eventually(c.t, id+" knows a leader", func() bool {
			_, known := n.raft.LeaderWithID()
			return known != ""
		})
		eventually(c.t, id+" has applied what "+leader.nodeID+" has", func() bool {
			return n.raft.AppliedIndex() >= leader.raft.LastIndex() && bytes.Equal(n.bytes(), leader.bytes())
		})
		ours, theirs := n.configuration(), n.raft.GetConfiguration().Configuration()
		if ours.Index == 0 || !reflect.DeepEqual(ours.Servers, theirs) {
			c.t.Errorf("%s has latest configuration %+v, but raft has %+v", id, ours, theirs)
		}
	}
}

func TestClusterReplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		for i := range 50 {
			acquire(t, l.Replica, i)
		}
		c.waitConverged(l)
		eventually(t, "the leader of a healthy cluster confirms", func() bool { return l.confirm(l.reportedState().Term) == nil })
		for id, n := range c.nodes {
			eventually(t, id+" knows the leader and the cluster", func() bool {
				return n.ClusterID() == l.ClusterID() && n.ClusterID() != "" && (n == l || n.reportedState().Hint == "client-of-"+l.nodeID)
			})
			if _, err := propose(n.Replica, &machine.Declare{Name: "x"}); n != l && !errors.Is(err, lease.ErrNotLeader) {
				t.Errorf("%s accepted a proposal: %v", id, err)
			}
			list, leader, _ := n.Members(t.Context())
			if len(list) != 3 || leader != l.nodeID {
				t.Errorf("%s: members %v, leader %q", id, list, leader)
			}
			for _, m := range list {
				if !m.Healthy || m.Role != lease.RoleVoter || m.ClientAddress != "client-of-"+m.ID || m.Leader != (m.ID == l.nodeID) {
					t.Errorf("%s: %+v", id, m)
				}
			}
		}
	})
}

func TestFailoverKeepsEverything(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		for round := range 3 {
			l := c.leader()
			for i := range 20 {
				acquire(t, l.Replica, round*20+i)
			}
			cfg := c.stop(l)
			next := c.leader()
			if got := countLocks(t, next.store); got != (round+1)*20 {
				t.Fatalf("%d locks after the failover, %d were granted", got, (round+1)*20)
			}
			acquireOne := next.store.View().LastToken()
			if int(acquireOne) != (round+1)*20 {
				t.Fatalf("last token %d", acquireOne)
			}
			c.start(cfg)
			c.waitConverged(c.leader())
		}
	})
}

// TestPartitionedLeaderCannotConfirm checks that a partitioned leader fails every confirmation,
// however long it still considers itself the leader.
func TestPartitionedLeaderCannotConfirm(t *testing.T) {
	for _, row := range []struct {
		name string
		ways func(l string, others []string) []direction
	}{
		{"both ways", func(l string, others []string) []direction { return bothDirections(l, others...) }},
		{"nothing comes in", func(l string, others []string) (list []direction) {
			for _, o := range others {
				list = append(list, direction{o, l})
			}
			return list
		}},
		{"nothing goes out", func(l string, others []string) (list []direction) {
			for _, o := range others {
				list = append(list, direction{l, o})
			}
			return list
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, nil)
				l := c.leader()
				acquire(t, l.Replica, 0)
				term := l.reportedState().Term
				c.net.set(true, row.ways(l.nodeID, c.others(l))...)
				if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
					t.Errorf("a partitioned leader confirmed: %v", err)
				}
				next := c.leader(l.nodeID)
				acquire(t, next.Replica, 1)
				if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
					t.Errorf("a deposed leader confirmed: %v", err)
				}
				c.net.set(false, row.ways(l.nodeID, c.others(l))...)
				c.waitConverged(c.leader())
			})
		})
	}
}

// TestMembersTimeoutFitsDeadline checks that a hung member leaves enough time for the other
// members' responses to reach the caller.
func TestMembersTimeoutFitsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for left, most := range map[time.Duration]time.Duration{0: time.Second, time.Hour: time.Second, time.Second: time.Second / 2} {
			ctx := t.Context()
			if left > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, left)
				defer cancel()
			}
			if got := membersTimeout(ctx); got > most || left != time.Second && got != most {
				t.Errorf("with %v left it waits for %v", left, got)
			}
		}
	})
}

// TestNoLeaderWarningNamesMissingMembers checks that a member started alone logs which members
// it is waiting for, and that --join has no effect on its directory.
func TestNoLeaderWarningNamesMissingMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		acquire(t, c.leader().Replica, 0)
		cfg := c.stop(c.nodes["n1"])
		for _, id := range []string{"n2", "n3"} {
			c.stop(c.nodes[id])
		}
		core, logs := observer.New(zap.InfoLevel)
		cfg.Logger, cfg.InitialCluster, cfg.Join = zap.New(core), nil, true
		n := c.start(cfg)
		said := func() []observer.LoggedEntry { return logs.FilterMessageSnippet("there is no leader").All() }
		eventually(t, "the warning is logged", func() bool { return len(said()) > 0 })
		fields := said()[0].ContextMap()
		if waits := fmt.Sprint(fields["waitingFor"]); !strings.Contains(waits, "n2 (") || !strings.Contains(waits, "n3 (") || fields["cluster"] != n.ClusterID() {
			t.Errorf("it waits for %v", fields)
		}
		if fields["join"] == nil {
			t.Error("the warning does not mention that --join has no effect")
		}
	})
}

// TestLearnerDoesNotCountInConfirm checks that a learner's response does not count as a vote.
// TestLearnerDoesNotCountInConfirm has two learners, so that they and the leader are a majority of all members.
func TestLearnerDoesNotCountInConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		voters := c.others(l)
		learners := []*node{c.addLearner("n4"), c.addLearner("n5")}
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
		term := l.reportedState().Term
		c.net.set(true, bothDirections(l.nodeID, voters...)...)
		for _, learner := range learners {
			if _, err := l.peers.About(learner.endpoint(), 5*time.Second); err != nil || learner.Role() != lease.RoleLearner {
				t.Fatalf("%s is a %q, and its response is %v; want a reachable learner", learner.nodeID, learner.Role(), err)
			}
		}
		if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("the leader confirmed with only learners: %v", err)
		}
		c.net.set(false, bothDirections(l.nodeID, voters...)...)
		c.waitConverged(c.leader())
	})
}

// TestInFlightResponsesDoNotConfirm delays the voters' responses to the old leader while a new
// one is elected. They must not confirm later requests to the old leader.
func TestInFlightResponsesDoNotConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		term := l.reportedState().Term
		var in []direction
		for _, o := range c.others(l) {
			in = append(in, direction{o, l.nodeID})
		}
		c.net.set(true, in...) // requests go out, responses hang
		early := make(chan error, 1)
		l.Confirm(term, func(err error) { early <- err })
		next := c.leader(l.nodeID)
		acquire(t, next.Replica, 1)
		late := make(chan error, 1)
		l.Confirm(term, func(err error) { late <- err })
		c.net.set(false, in...) // the responses arrive
		if err := <-late; !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("a new leader had been elected, and the old one confirmed: %v", err)
		}
		if err := <-early; !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("the node confirmed although it lost leadership during the round: %v", err)
		}
	})
}

// TestBallotRequiresBothMajorities checks that during a membership change, a confirmation needs
// a majority of both the old and the new members.
func TestBallotRequiresBothMajorities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := func(ids ...string) logstore.Configuration {
			var c logstore.Configuration
			for _, id := range ids {
				c.Servers.Servers = append(c.Servers.Servers, raft.Server{ID: raft.ServerID(id)})
			}
			return c
		}
		for _, row := range []struct {
			before, after []string
			yes, no       string
			won, lost     bool
		}{
			{[]string{"1", "2", "3"}, nil, "1 2", "", true, false},
			{[]string{"1", "2", "3"}, nil, "1", "2", false, false},
			{[]string{"1", "2", "3"}, nil, "1", "2 3", false, true},
			{[]string{"1", "2", "3"}, []string{"1", "2", "3", "4"}, "1 2", "", false, false},
			{[]string{"1", "2", "3"}, []string{"1", "2", "3", "4"}, "1 2 4", "", true, false},
			{[]string{"1", "2", "3", "4"}, []string{"1", "2", "3"}, "1 2", "", false, false},
			{[]string{"1", "2", "3", "4"}, []string{"1", "2", "3"}, "1 2 4", "", true, false},
			{[]string{"1"}, nil, "1", "", true, false},
		} {
			b := &ballot{votes: make(map[raft.ServerID]bool)}
			for _, g := range [][]string{row.before, row.after} {
				if g != nil {
					b.groups = append(b.groups, voters(voter(g...).Servers))
				}
			}
			for _, id := range strings.Fields(row.yes) {
				b.vote(raft.ServerID(id), true)
			}
			for _, id := range strings.Fields(row.no) {
				b.vote(raft.ServerID(id), false)
			}
			if won, lost := b.outcome(); won != row.won || lost != row.lost {
				t.Errorf("%v to %v, yes %q, no %q: won %v, lost %v", row.before, row.after, row.yes, row.no, won, lost)
			}
		}
	})
}

// TestTransfersWaitForEachOther checks that time passes while one transfer waits for another.
func TestTransfersWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		target := c.others(l)[0]
		c.stop(c.nodes[target])
		c.waitUnreachable(l, target)
		failures := make(chan error)
		for range 2 {
			go func() {
				_, err := l.TransferLeadership(target)
				failures <- err
			}()
		}
		for range 2 {
			if err := <-failures; !errors.As(err, new(*lease.MemberError)) {
				t.Errorf("transfer to a stopped member = %v, want a MemberError", err)
			}
		}
	})
}

func TestNoConfirmDuringTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		term := l.reportedState().Term
		l.confirmer.transferring.Store(true)
		if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("during a transfer it confirmed: %v", err)
		}
		l.confirmer.transferring.Store(false)
		eventually(t, "the leader confirms after an aborted transfer", func() bool { return l.confirm(term) == nil })
		to := c.others(l)[0]
		got, err := l.TransferLeadership(to)
		if err != nil || got != to {
			t.Fatalf("leader %q, %v", got, err)
		}
		if next := c.leader(l.nodeID); next.nodeID != to {
			t.Errorf("%s leads, not %s", next.nodeID, to)
		}
		if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("the old leader confirmed after the transfer: %v", err)
		}
	})
}

// gate is a log store whose writes can be made to hang.
type gate struct {
	raft.LogStore
	mu   sync.Mutex
	open chan struct{} // closed: writes pass
}

func (g *gate) StoreLogs(logs []*raft.Log) error {
	g.mu.Lock()
	open := g.open
	g.mu.Unlock()
	<-open
	return g.LogStore.StoreLogs(logs)
}

func (g *gate) IsMonotonic() bool { return true }

func (g *gate) set(open bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if open {
		close(g.open)
	} else {
		g.open = make(chan struct{})
	}
}

// newGatedCluster starts three nodes. Setting a node's gate to false blocks writes to its log.
func newGatedCluster(t *testing.T) (*cluster, map[string]*gate) {
	gates := make(map[string]*gate)
	c := newCluster(t, 3, func(cfg *Config) {
		g := &gate{open: make(chan struct{})}
		close(g.open)
		gates[cfg.NodeID] = g
		cfg.WrapLog = func(s raft.LogStore) raft.LogStore { g.LogStore = s; return g }
	})
	t.Cleanup(synctest.Wait) // lets the released writes finish, because Close does not wait for a disk that has stalled
	return c, gates
}

// TestStalledLeaderStepsDown checks that a leader whose fsync hangs steps down, even though it
// could still send heartbeats.
func TestStalledLeaderStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, gates := newGatedCluster(t)
		l := c.leader()
		acquire(t, l.Replica, 0)
		term := l.reportedState().Term
		gates[l.nodeID].set(false)
		hung := make(chan error, 1)
		go func() {
			_, err := propose(l.Replica, &machine.Declare{Name: "never written"})
			hung <- err
		}()
		next := c.leader(l.nodeID)
		acquire(t, next.Replica, 1)
		if l.reportedState().Leader {
			t.Error("the stalled node still reports itself as leader")
		}
		if err := l.confirm(term); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("a stalled leader confirmed: %v", err)
		}
		gates[l.nodeID].set(true)
		if err := <-hung; !errors.Is(err, lease.ErrOutcomeUnknown) {
			t.Errorf("the write that hung: %v", err)
		}
		acquire(t, next.Replica, 2)
		c.waitConverged(c.leader())
	})
}

// TestStalledMemberLearnsNewLeader checks that a member whose writes hang still learns of the
// next leader, so that it can forward client calls.
func TestStalledMemberLearnsNewLeader(t *testing.T) {
	for _, led := range []bool{false, true} {
		t.Run(fmt.Sprintf("it led %t", led), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, gates := newGatedCluster(t)
				l := c.leader()
				acquire(t, l.Replica, 0)
				c.waitConverged(l)
				others := c.others(l)
				stalled := c.nodes[others[0]]
				if led {
					stalled = l
				}
				gates[stalled.nodeID].set(false)
				defer gates[stalled.nodeID].set(true)
				go propose(l.Replica, &machine.Declare{Name: "x"})
				eventually(t, "a write hangs", func() bool { return stalled.disk.Writing() > 100*time.Millisecond })
				if !led {
					eventually(t, "the third one leads", func() bool {
						l.TransferLeadership(others[1])
						return c.nodes[others[1]].reportedState().Leader
					})
				}
				eventually(t, "it knows the next leader", func() bool {
					next, known := c.leader(stalled.nodeID), stalled.leader.get()
					return known.id == next.self && known.client == next.cfg.ClientAddress
				})
			})
		})
	}
}

// TestGrowFromSingleNode checks that a single node grows into a three-member cluster without
// losing data.
func TestGrowFromSingleNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		dir := filepath.Join(t.TempDir(), "data")
		alone := open(t, Config{Dir: dir})
		for i := range 20 {
			acquire(t, alone, i)
		}
		id := alone.ClusterID()
		if _, err := alone.AddMember("n2", "127.0.0.1:1", ""); err == nil || !strings.Contains(err.Error(), "--peer-address") {
			t.Errorf("a node without a peer address accepted a member: %v", err)
		}
		if err := alone.Close(); err != nil {
			t.Fatal(err)
		}
		first := c.start(Config{NodeID: "n1", PeerAddress: memnet.Address(), Dir: dir})
		c.leader()
		eventually(t, "the peer address is recorded", func() bool { s, _ := first.server(first.self); return string(s.Address) == first.cfg.PeerAddress })
		for i, id := range []string{"n2", "n3"} {
			n := c.start(Config{NodeID: id, PeerAddress: memnet.Address(), Join: true})
			if err := first.PromoteMember(id); err == nil || !strings.Contains(err.Error(), "no such member") {
				t.Errorf("promoting a stranger: %v", err)
			}
			for range 2 { // AddMember is idempotent
				if _, err := first.AddMember(id, n.cfg.PeerAddress, n.ClusterID()); err != nil {
					t.Fatal(err)
				}
			}
			acquire(t, first.Replica, 20+i)
			eventually(t, id+" catches up", func() bool { return first.PromoteMember(id) == nil })
			if err := first.PromoteMember(id); err != nil {
				t.Error(err)
			}
		}
		c.waitConverged(first)
		if first.ClusterID() != id {
			t.Errorf("the cluster's id has changed from %s to %s", id, first.ClusterID())
		}
		c.stop(first)
		next := c.leader()
		if got := countLocks(t, next.store); got != 22 {
			t.Errorf("%d locks, 22 were granted", got)
		}
	})
}

// TestRemovedNodeStops checks that a removed node stops with a RemovedError and does not start
// again, even if it was down when it was removed.
func TestRemovedNodeStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		gone := c.nodes[c.others(l)[0]]
		if err := l.RemoveMember(gone.nodeID); err != nil {
			t.Fatal(err)
		}
		<-gone.done
		var removed *RemovedError
		if err := gone.Err(); !errors.As(err, &removed) || removed.NodeID != gone.nodeID {
			t.Errorf("the removed node stopped with %v", err)
		}
		cfg := c.stop(gone)
		if _, err := c.tryStart(cfg); !errors.As(err, &removed) {
			t.Errorf("started again: %v", err)
		}
		if err := l.RemoveMember(gone.nodeID); err != nil {
			t.Errorf("removed again: %v", err)
		}
		// Another member is removed while it is down.
		down := c.nodes[c.others(l)[0]]
		cfg = c.stop(down)
		fresh := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true})
		// Two voters, one of them down: nothing can be changed.
		if _, err := l.AddMember("n9", fresh.cfg.PeerAddress, ""); err == nil {
			t.Error("a change without a quorum succeeded")
		}
		again := c.start(cfg)
		c.leader()
		eventually(t, "n9 is added", func() bool { _, err := c.leader().AddMember("n9", fresh.cfg.PeerAddress, ""); return err == nil })
		eventually(t, "n9 votes", func() bool { return c.leader().PromoteMember("n9") == nil })
		l = c.leader()
		if l == again {
			to := c.others(l)[0]
			if _, err := l.TransferLeadership(to); err != nil {
				t.Fatal(err)
			}
			l = c.leader(again.nodeID)
		}
		cfg = c.stop(again)
		if err := l.RemoveMember(cfg.NodeID); err != nil {
			t.Fatal(err)
		}
		again = c.start(cfg)
		<-again.done
		if err := again.Err(); !errors.As(err, &removed) {
			t.Errorf("removed while it was down, it stopped with %v", err)
		}
		c.stop(again)
		acquire(t, c.leader().Replica, 1)
	})
}

// TestLaggingMemberCannotRemoveOthers covers a member that has only the start of the log, and so
// reports an old configuration without most other members. Its report must be ignored.
func TestLaggingMemberCannotRemoveOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		first := c.leader()
		for _, id := range []string{"n2", "n3"} {
			n := c.start(Config{NodeID: id, PeerAddress: memnet.Address(), Join: true})
			if _, err := first.AddMember(id, n.cfg.PeerAddress, ""); err != nil {
				t.Fatal(err)
			}
			eventually(t, id+" votes", func() bool { return first.PromoteMember(id) == nil })
		}
		acquire(t, first.Replica, 0)
		c.waitConverged(first)
		// This is what n2 would respond while it is still replaying the log.
		old := logstore.Configuration{Index: 1, Servers: raft.Configuration{Servers: []raft.Server{{ID: first.self, Address: raft.ServerAddress(first.cfg.PeerAddress)}}}}
		index, member := isMember(c.nodes["n3"].self, old, old, 1)
		if member || index != 1 {
			t.Fatalf("%d, %v", index, member)
		}
		n3 := c.nodes["n3"]
		n3.watchdog.stopIfRemoved(index)
		if err := n3.Err(); err != nil {
			t.Errorf("believed a member that is behind: %v", err)
		}
		if index, member := (peerHandler{c.nodes["n2"].Replica}).IsMember(c.nodes["n3"].self); !member {
			t.Errorf("n2 does not consider n3 a member, as of %d", index)
		}
	})
}

// TestNewNodeIgnoresOldConfiguration checks that a new node, which receives the log from the
// start, does not conclude in the meantime that it was removed.
func TestNewNodeIgnoresOldConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		first := c.leader()
		added := c.start(Config{NodeID: "n2", PeerAddress: memnet.Address(), Join: true})
		added.disk.Members.Add(1, first.configuration().Servers)
		added.watchdog.stopIfRemoved(2)
		if err := added.Err(); err != nil {
			t.Error(err)
		}
	})
}

// TestRemovedMembersAreForgotten checks that members close their connections to a removed
// member, because another node may take its address.
func TestRemovedMembersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		gone := c.nodes["n3"]
		if l == gone {
			gone = c.nodes["n2"]
		}
		calls := func(n *node) bool {
			return n.peers.HasConn(gone.self)
		}
		for _, n := range c.nodes {
			n.Members(t.Context())
			if n != gone && !calls(n) {
				t.Fatal("no connection to the member before its removal")
			}
		}
		if err := l.RemoveMember(gone.nodeID); err != nil {
			t.Fatal(err)
		}
		for id, n := range c.nodes {
			if n != gone {
				eventually(t, id+" forgets it", func() bool { return !calls(n) })
			}
		}
	})
}

func TestLeaderRemovesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		if err := l.RemoveMember(l.nodeID); !errors.Is(err, lease.ErrNotLeader) {
			t.Fatalf("%v; want a leadership transfer first", err)
		}
		next := c.leader(l.nodeID)
		if err := next.RemoveMember(l.nodeID); err != nil {
			t.Fatal(err)
		}
		<-l.done
		eventually(t, "the remaining members keep serving", func() bool {
			next = c.leader(l.nodeID)
			_, err := propose(next.Replica, &machine.Acquire{Request: 2, Names: []string{"lock/1"}, Mode: machine.Exclusive, TTL: 1e9})
			return err == nil
		})
		if got := countLocks(t, next.store); got != 2 {
			t.Errorf("%d locks", got)
		}
	})
}

func TestOtherClusterDataIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newCluster(t, 3, nil), newCluster(t, 3, nil)
		la, lb := a.leader(), b.leader()
		acquire(t, la.Replica, 0)
		acquire(t, lb.Replica, 0)
		// A follower learns the cluster ID one heartbeat after its leader, and rejects no node until
		// then.
		eventually(t, "the ids are known", func() bool {
			for _, c := range []*cluster{a, b} {
				for _, n := range c.nodes {
					if n.ClusterID() == "" {
						return false
					}
				}
			}
			return true
		})
		stray := b.nodes[b.others(lb)[0]]
		if _, err := la.AddMember("n4", stray.cfg.PeerAddress, stray.ClusterID()); err == nil || !strings.Contains(err.Error(), lb.ClusterID()) {
			t.Errorf("a member of another cluster was added: %v", err)
		}
		cfg := b.stop(stray)
		cfg.InitialCluster = map[string]string{cfg.NodeID: cfg.PeerAddress}
		for id, n := range a.nodes {
			if id != cfg.NodeID {
				cfg.InitialCluster[id] = n.cfg.PeerAddress
			}
		}
		n := b.start(cfg)
		if err := n.ForeignPeers(); err == nil || !strings.Contains(err.Error(), la.ClusterID()) {
			t.Errorf("started among another cluster's members: %v", err)
		}
		if err := a.nodes["n1"].ForeignPeers(); err != nil {
			t.Errorf("a member among its own: %v", err)
		}
	})
}

// newCA returns a function that issues certificates for 127.0.0.1 and the given hosts. A
// certificate also names a member, unless node is "".
func newCA(t *testing.T) func(node string, hosts ...string) *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	root, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(root)
	return func(node string, hosts ...string) *tls.Config {
		var uris []*url.URL
		if node != "" {
			uris = append(uris, &url.URL{Scheme: "distlock", Host: "peer", Path: "/" + node})
		}
		own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
			SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "member"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: hosts, URIs: uris,
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
			ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		}, root, &own.PublicKey, key)
		if err != nil {
			t.Fatal(err)
		}
		return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: own}}}
	}
}

func TestPeerTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member, foreign := newCA(t), newCA(t)
		c := newCluster(t, 3, func(cfg *Config) {
			if cfg.PeerTLS == nil {
				own := member(cfg.NodeID)
				cfg.PeerTLS = func() *tls.Config { return own }
			}
		})
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
		eventually(t, "the leader confirms", func() bool { return l.confirm(l.reportedState().Term) == nil })
		// Connect without a valid certificate for n2.
		for name, cfg := range map[string]*tls.Config{
			"foreign": foreign("n2"), "none": {InsecureSkipVerify: true}, "another member's": member("n3"), "nobody's": member(""),
		} {
			cfg.InsecureSkipVerify = true
			raw, err := memnet.Dial(t.Context(), l.cfg.PeerAddress)
			if err != nil {
				t.Fatal(err)
			}
			raw.SetDeadline(time.Now().Add(10 * time.Second))
			conn := tls.Client(raw, cfg)
			peer.Hello{ClusterID: l.ClusterID(), NodeID: c.nodes["n2"].self, To: l.self, Start: c.nodes["n2"].peers.Start()}.Send(conn, peer.KindPeer)
			if n, err := conn.Read(make([]byte, 1)); err == nil || n > 0 {
				t.Errorf("%s: answered", name)
			}
			raw.Close()
		}
		// Connect from a node whose certificate is from another CA.
		strange := foreign("n9")
		plain := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true, PeerTLS: func() *tls.Config { return strange }})
		if err := plain.peers.Probe(l.endpoint(), 5*time.Second); err == nil {
			t.Error("a node with another CA's certificate was accepted")
		}
	})
}

// TestOtherMembersCertificateIsRejected checks that a member that presents another member's
// certificate is rejected on both incoming and outgoing connections.
func TestOtherMembersCertificateIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := newCA(t)
		c := newCluster(t, 3, func(cfg *Config) {
			if cfg.PeerTLS == nil {
				own := member(cfg.NodeID)
				cfg.PeerTLS = func() *tls.Config { return own }
			}
		})
		l := c.leader()
		f := c.nodes[c.others(l)[0]]
		cfg := c.stop(f)
		stolen := member(l.nodeID)
		cfg.PeerTLS = func() *tls.Config { return stolen }
		f = c.start(cfg)
		for _, from := range []*node{f, l} {
			to := l
			if from == l {
				to = f
			}
			if err := from.peers.Probe(to.endpoint(), 5*time.Second); err == nil {
				t.Errorf("%s connected to %s despite the certificate of %s", from.nodeID, to.nodeID, l.nodeID)
			} else {
				t.Log(err)
			}
		}
		cfg = c.stop(f)
		own := member(f.nodeID)
		cfg.PeerTLS = func() *tls.Config { return own }
		c.start(cfg)
		acquire(t, c.leader().Replica, 1)
		c.waitConverged(c.leader())
	})
}

// hostOnlyConfig configures a node whose certificate names only its host.
func hostOnlyConfig(t *testing.T, member func(node string, hosts ...string) *tls.Config, name, host string) Config {
	t.Helper()
	own, listen := member("", host), memnet.Address()
	return Config{
		Dir: t.TempDir(), NodeID: name, PeerAddress: strings.Replace(listen, "127.0.0.1", host, 1), PeerListen: listen,
		PeerTLS: func() *tls.Config { return own },
		Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return memnet.Dial(ctx, "127.0.0.1:"+port)
		},
	}
}

// TestReplacedMemberGetsReply checks that with host-only certificates, a replaced member gets a
// reply from the node that has taken over its name or its host.
func TestReplacedMemberGetsReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := newCA(t)
		old := open(t, hostOnlyConfig(t, member, "n1", "old.test"))
		defer old.Close()
		for name, host := range map[string]string{"n1": "new.test", "n4": "old.test"} {
			next := open(t, hostOnlyConfig(t, member, name, host))
			at := next.cfg.PeerAddress
			eventually(t, name+" at "+host+" answers that it leads", func() bool {
				a, err := old.peers.Introduce(at, peer.Hello{Members: map[string]string{name: at}, Address: old.cfg.PeerAddress})
				return err == nil && a.Leads
			})
			next.Close()
		}
	})
}

// TestRemovedMemberHostCanBeReused checks that a new member can use a removed member's host,
// even while another member is still started with the initial member list.
func TestRemovedMemberHostCanBeReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := newCA(t)
		cfg := hostOnlyConfig(t, member, "n2", "second.test")
		if err := open(t, cfg).Close(); err != nil {
			t.Fatal(err)
		}
		cfg.Store, cfg.InitialCluster = nil, map[string]string{"n1": "first.test:1", "n2": cfg.PeerAddress}
		r := open(t, cfg)
		defer r.Close()
		cfg = hostOnlyConfig(t, member, "n4", "first.test")
		cfg.Join = true
		next, err := tryOpen(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer next.Close()
		if _, err := r.AddMember(next.MemberID(), cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "n4 is a member", func() bool { return next.Role() != "" })
	})
}

func TestExpiredPeerCertificateIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		members, issue := map[string]string{"n1": memnet.Address(), "n2": memnet.Address()}, newCA(t)
		configs := map[string]*tls.Config{"n1": issue("n1"), "n2": issue("n2")}
		for _, cfg := range configs {
			cfg.Certificates[0].Leaf, _ = x509.ParseCertificate(cfg.Certificates[0].Certificate[0])
		}
		time.Sleep(2 * time.Hour)
		core, log := observer.New(zapcore.WarnLevel)
		for id, address := range members {
			c.start(Config{NodeID: id, PeerAddress: address, InitialCluster: members, Logger: zap.New(core), PeerTLS: func() *tls.Config { return configs[id] }})
		}
		for _, why := range []string{"rejected another member's certificate, because it or its CA has expired", "another member rejected this one, whose"} {
			eventually(t, "a member logs: "+why, func() bool { return log.Filter(whyHasPrefix(why)).Len() > 0 })
		}
		if all := fmt.Sprint(log.AllUntimed()); strings.Contains(all, "same CA") {
			t.Errorf("the log blames the CA: %s", all)
		}
	})
}

// TestCAMismatchIsLogged checks that members with different CAs each log which member they
// reject, and that they are rejected. The warnings are rate-limited, because members retry
// constantly.
func TestCAMismatchIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		members := map[string]string{"n1": memnet.Address(), "n2": memnet.Address()}
		logs := make(map[string]*observer.ObservedLogs)
		for id, address := range members {
			core, log := observer.New(zapcore.WarnLevel)
			own := newCA(t)(id)
			logs[id] = log
			c.start(Config{NodeID: id, PeerAddress: address, InitialCluster: members, Logger: zap.New(core), PeerTLS: func() *tls.Config { return own }})
		}
		for id, other := range map[string]string{"n1": "n2", "n2": "n1"} {
			refuses := func() int {
				return logs[id].Filter(whyHasPrefix("rejected another member's certificate")).FilterField(zap.String("node", other)).FilterField(zap.String("address", members[other])).Len()
			}
			eventually(t, id+" logs which member it rejects", func() bool { return refuses() > 0 })
			eventually(t, id+" logs that it is rejected", func() bool {
				return logs[id].Filter(whyHasPrefix("another member rejected this one")).Len() > 0
			})
			for range 3 {
				c.nodes[id].peers.Introduce(members[other], peer.Hello{})
			}
			if n := refuses(); n != 1 {
				t.Errorf("%s logged it %d times", id, n)
			}
		}
	})
}

// whyHasPrefix matches log entries whose "why" field starts with text.
func whyHasPrefix(text string) func(observer.LoggedEntry) bool {
	return func(e observer.LoggedEntry) bool {
		why, _ := e.ContextMap()["why"].(string)
		return strings.HasPrefix(why, text)
	}
}

// TestSlowFollowerCatchesUpBySnapshot covers a follower that missed entries which the leader has
// since compacted.
func TestSlowFollowerCatchesUpBySnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.SnapshotEntries, cfg.TrailingEntries, cfg.SnapshotInterval = 50, 10, 20*time.Millisecond
		})
		l := c.leader()
		acquire(t, l.Replica, 0)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		for i := range 300 {
			acquire(t, l.Replica, i+1)
		}
		eventually(t, "the log is compacted", func() bool { first, err := l.disk.FirstIndex(); return err == nil && first > 100 })
		c.start(cfg)
		c.waitConverged(c.leader())
	})
}

func TestLeaderWaitsForElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		if conn, _, err := l.Leader(context.Background(), 0); conn != nil || err != nil {
			t.Errorf("at the leader: %v %v", conn, err)
		}
		follower := c.nodes[c.others(l)[0]]
		if conn, _, err := follower.Leader(context.Background(), 0); conn == nil || err != nil {
			t.Errorf("at a follower: %v %v", conn, err)
		}
		for _, id := range c.others(l) {
			if id != follower.nodeID {
				c.stop(c.nodes[id])
			}
		}
		c.stop(l)
		eventually(t, "the leader is known to be gone", func() bool { return follower.leader.get().id == "" })
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		defer cancel()
		if _, _, err := follower.Leader(ctx, 0); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("without a leader: %v", err)
		}
	})
}

// TestMembersRecordRecentTerms checks that each member reports the leader of each recent term,
// and when it learned of that leader.
func TestMembersRecordRecentTerms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		var led []lease.Term
		for range 3 {
			l := c.leader()
			led = append(led, lease.Term{Term: l.reportedState().Term, Leader: l.nodeID})
			for id, n := range c.nodes {
				eventually(t, fmt.Sprintf("%s has seen %v", id, led), func() bool {
					left := led
					for _, seen := range n.Terms() {
						if time.Since(seen.SeenAt) > time.Hour {
							t.Fatalf("%s: %v", id, seen)
						}
						if len(left) > 0 && seen.Term == left[0].Term && seen.Leader == left[0].Leader {
							left = left[1:]
						}
					}
					return len(left) == 0
				})
			}
			next := c.others(l)[0]
			if _, err := l.TransferLeadership(next); err != nil {
				t.Fatal(err)
			}
			eventually(t, next+" leads", func() bool { return c.nodes[next].reportedState().Leader })
		}
		n := c.leader()
		c.stop(n)
		for term := range uint64(100) {
			n.leader.update(func(l *leader) { *l = leader{id: "n1", term: 1_000 + term} })
		}
		if seen := n.Terms(); len(seen) != keptTerms || seen[0].Term != 1_100-keptTerms || seen[keptTerms-1].Term != 1_099 {
			t.Errorf("of 100 terms %v are kept", seen)
		}
	})
}

// TestLateHeartbeatFromPreviousLeader covers raft briefly reporting the previous term's leader
// after its own election. That must not affect call routing or stay in the term history.
func TestLateHeartbeatFromPreviousLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		eventually(t, "it serves", func() bool { return l.leader.get().serving })
		led := l.leader.get()
		l.leader.observe(leader{id: "other", term: led.term, address: "127.0.0.1:1"})
		if now := l.leader.get(); now != led {
			t.Errorf("the node leads, but tracks leader %+v", now)
		}
		c.stop(l)
		for _, id := range []raft.ServerID{"n8", "n9"} {
			l.leader.update(func(l *leader) { *l = leader{id: id, term: 1_000} })
		}
		if seen := l.Terms(); seen[len(seen)-1].Leader != "n9" || seen[len(seen)-2].Term == 1_000 {
			t.Errorf("%v", seen)
		}
	})
}

// TestHeartbeatFromLaterTerm checks that a leader that learns of a later term only from a
// heartbeat writes nothing in that term, which has another leader.
func TestHeartbeatFromLaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, Config{Dir: t.TempDir(), PeerAddress: memnet.Address(), ElectionTimeout: 3 * time.Second})
		defer r.Close()
		term, address := r.raft.CurrentTerm(), raft.ServerAddress(r.cfg.PeerAddress)
		heartbeat := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(r.self), Addr: []byte(address)},
			Term:      term + 1,
		}
		if err := r.transport.NetworkTransport.AppendEntries(r.self, peer.Target(r.self, address), heartbeat, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
		_, err := propose(r, &machine.Declare{Name: "x"})
		var last raft.Log
		if err := r.disk.GetLog(r.raft.LastIndex(), &last); err != nil {
			t.Fatal(err)
		}
		if last.Term != term {
			t.Errorf("it led in term %d, and wrote in term %d; the proposal ended with %v", term, last.Term, err)
		}
	})
}

func TestBackupAndRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilTokenEpoch()
		c := newCluster(t, 3, nil)
		l := c.leader()
		for i := range 20 {
			acquire(t, l.Replica, i)
		}
		if _, err := propose(l.Replica, &machine.Declare{Name: "declared"}); err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		follower := c.nodes[c.others(l)[0]]
		if err := follower.Backup(&b); !errors.Is(err, lease.ErrNotLeader) {
			t.Errorf("a follower's backup: %v", err)
		}
		if err := l.Backup(&b); err != nil {
			t.Fatal(err)
		}
		after := 0
		for ; after < 100; after++ {
			acquire(t, l.Replica, 20+after)
		}
		text := b.Bytes()
		info, err := CheckBackup(bytes.NewReader(text))
		if err != nil || info.ClusterID != l.ClusterID() || info.Leases != 20 || info.LastToken != 20 {
			t.Fatalf("%+v, %v", info, err)
		}
		for at := 0; at < len(text); at += 1 + len(text)/200 {
			damaged := bytes.Clone(text)
			damaged[at] ^= 4
			if _, err := CheckBackup(bytes.NewReader(damaged)); !errors.Is(err, ErrNotBackup) {
				t.Fatalf("byte %d of %d flipped: %v", at, len(text), err)
			}
			if _, err := CheckBackup(bytes.NewReader(text[:at])); !errors.Is(err, ErrNotBackup) {
				t.Fatalf("cut at %d of %d: %v", at, len(text), err)
			}
		}

		dir, now := filepath.Join(t.TempDir(), "restored"), time.Now().Add(time.Hour) // after the backup
		restore := func(cfg RestoreConfig) (RestoreResult, error) {
			cfg.From, cfg.Dir, cfg.Now = bytes.NewReader(text), dir, now
			return Restore(cfg)
		}
		res, err := restore(RestoreConfig{})
		if err != nil {
			t.Fatal(err)
		}
		if want := tokensAbove(0, time.Time{}, now); res.TokensAbove != want || want < machine.HistoryGap || res.NewClusterID == l.ClusterID() {
			t.Fatalf("%+v, tokens should be above %d", res, want)
		}
		store := lease.NewStore(0)
		r := open(t, Config{Dir: dir, Store: store})
		if _, err := restore(RestoreConfig{Force: true}); !errors.Is(err, datadir.ErrLocked) {
			t.Errorf("restored under a running server: %v", err)
		}
		if out, err := propose(r, &machine.Acquire{Request: 1e5, Names: []string{"unknown to the backup"}, Mode: machine.Exclusive, TTL: 1e9}); err != nil || out.Results[0].Hold != nil || res.Grace <= 0 {
			t.Errorf("in the grace period of %v: %+v, %v", res.Grace, out, err)
		}
		if _, err := propose(r, &machine.Grace{}); err != nil {
			t.Error(err)
		}
		out, err := propose(r, &machine.Acquire{Request: 1e6, Names: []string{"lock/0"}, Mode: machine.Exclusive, TTL: 1e9})
		if err != nil || out.Results[0].Hold == nil || uint64(out.Results[0].Hold.Token) <= uint64(20+after) {
			t.Fatalf("the first grant of the new history: %+v, %v", out, err)
		}
		if k, ok := store.View().Lock("declared"); !ok || !k.Declared || k.Clock != uint64(res.TokensAbove) {
			t.Errorf("the declared lock: %+v", k)
		}
		if n := store.View().Counts().Leases; n != 1 {
			t.Errorf("%d leases survived the restore", n)
		}
		if r.ClusterID() != res.NewClusterID || r.Restored() == nil || r.Restored().ClusterID != l.ClusterID() {
			t.Errorf("cluster %s, restored %+v", r.ClusterID(), r.Restored())
		}
		if _, err := propose(r, &machine.Acquire{Request: 2e6, Names: []string{"delayed"}, Mode: machine.Exclusive, TTL: 1e9, LockDelay: 1e9}); err != nil {
			t.Error(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := restore(RestoreConfig{}); err == nil || !strings.Contains(err.Error(), "--force") {
			t.Errorf("restored over data: %v", err)
		}
		res, err = restore(RestoreConfig{Force: true, Above: 1 << 50})
		if err != nil || res.TokensAbove != 1<<50 {
			t.Fatalf("%+v, %v", res, err)
		}
		if _, err := os.Stat(filepath.Join(res.MovedTo, datadir.IdentityFile)); err != nil {
			t.Errorf("the previous data is gone: %v", err)
		}
		store = lease.NewStore(0)
		r = open(t, Config{Dir: dir, Store: store})
		if k, _ := store.View().Lock("delayed"); len(k.Delays) != 1 {
			t.Errorf("lock-delay from the previous data: %+v", k)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := restore(RestoreConfig{Force: true, Above: 1<<53 - 1}); !errors.Is(err, machine.ErrTokensExhausted) {
			t.Errorf("no room for tokens: %v", err)
		}
	})
}
