package replica

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
)

// TestChangeMustPreserveQuorum checks that a membership change is rejected if no majority would
// respond afterward, because it could not be undone. The error names the unresponsive members.
func TestChangeMustPreserveQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		ids := c.others(l)
		dead, live := ids[0], ids[1]
		c.stop(c.nodes[dead])
		var refusal *lease.MemberError
		err := l.RemoveMember(live)
		if !errors.As(err, &refusal) || refusal.ID != live || !refusal.Temporary ||
			!strings.Contains(err.Error(), "only 1 of the 2 voters") || !strings.Contains(err.Error(), "or remove "+dead) {
			t.Fatalf("a live voter was removed while another was down: %v", err)
		}
		acquire(t, l.Replica, 1)
		// Adding a learner adds no voter. Once promoted, it is the third live voter of four.
		fresh := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true})
		if _, err := l.AddMember("n9", fresh.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "n9 votes", func() bool { return l.PromoteMember("n9") == nil })
		if err := l.RemoveMember(dead); err != nil {
			t.Fatalf("the dead one was not removed: %v", err)
		}
		acquire(t, l.Replica, 2)
		c.waitConverged(l)
	})
}

// TestHungDiskDoesNotCountInChange checks changes whose new majority would need a member that responds, but stores
// nothing. Removing that member itself must work, even if it is needed for the current majority.
func TestHungDiskDoesNotCountInChange(t *testing.T) {
	for name, hungFor := range map[string]time.Duration{"idle": 0, "in a write": time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newDiskScene(t, 3)
				l := s.leader()
				others := s.others(l)
				hung, healthy := others[0], others[1]
				s.disks[hung].Set(hangs)
				if hungFor > 0 {
					acquire(t, l.Replica, 0)
					time.Sleep(hungFor)
				}
				wantRefusal(t, l.RemoveMember(healthy), "not being stored on "+hung)
				if err := l.RemoveMember(hung); err != nil {
					t.Fatalf("removing the hung member = %v", err)
				}
				s.disks[healthy].Set(hangs)
				if err := l.RemoveMember(healthy); err != nil {
					t.Fatalf("removing the hung one of two members = %v", err)
				}
				acquire(t, l.Replica, 1)
			})
		})
	}
}

func TestHungLearnerIsNotPromotedIntoMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 2)
		l := s.leader()
		s.kill(s.addVoter("n3"))
		s.addLearner("n4")
		s.disks["n4"].Set(hangs)
		defer s.repairAll()
		wantRefusal(t, l.PromoteMember("n4"), "not being stored on n4")
		acquire(t, l.Replica, 0)
	})
}

func TestSlowDisksCountInChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		l := s.leader()
		s.setAll(3 * time.Second)
		if err := l.RemoveMember(s.others(l)[0]); err != nil {
			t.Errorf("RemoveMember = %v", err)
		}
	})
}

func wantRefusal(t *testing.T, err error, reason string) {
	t.Helper()
	if refusal, ok := errors.AsType[*lease.MemberError](err); !ok || !refusal.Temporary || !strings.Contains(refusal.Msg, reason) {
		t.Fatalf("change = %v, want a temporary refusal with %q", err, reason)
	}
}

// addLearner starts a new member, and waits until it has the leader's log.
func (c *cluster) addLearner(name string) *node {
	c.t.Helper()
	n := c.start(Config{NodeID: name, PeerAddress: memnet.Address(), Join: true})
	leader := c.leader()
	if _, err := leader.AddMember(n.MemberID(), n.cfg.PeerAddress, ""); err != nil {
		c.t.Fatal(err)
	}
	eventually(c.t, name+" catches up", func() bool { return n.raft.AppliedIndex() >= leader.raft.LastIndex() })
	return n
}

func (c *cluster) addVoter(name string) *node {
	c.t.Helper()
	n := c.addLearner(name)
	eventually(c.t, name+" votes", func() bool { return c.leader().PromoteMember(name) == nil })
	return n
}

// TestRefusalWithoutMajorityAdvisesNoRemoval checks the advice of a leader that has not yet noticed that it has lost its majority.
func TestRefusalWithoutMajorityAdvisesNoRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		ids := c.others(l)
		for _, id := range ids {
			c.stop(c.nodes[id])
		}
		want := "bring back " + ids[1] + " first, or see distlock cluster recover"
		if err := l.RemoveMember(ids[0]); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("RemoveMember = %v, want a refusal with %q", err, want)
		}
	})
}

// TestLeaderFailsDuringRemoval lets a leader reach only the voter that it removes, and then fail. The
// other three are a majority with and without that voter.
func TestLeaderFailsDuringRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 4)
		old := s.leader()
		others := s.others(old)
		removed := s.nodes[others[0]]
		s.net.set(true, bothDirections(old.nodeID, others[1:]...)...)
		old.raft.RemoveServer(removed.self, 0, 0)
		time.Sleep(100 * time.Millisecond)
		if contains(old.servers(), removed.self) {
			t.Fatal("the removal has not begun")
		}
		s.kill(old)
		elapsed.AtMost(t, 3*time.Second, "the failover", func() { acquire(t, s.leader().Replica, 0) })
	})
}

// pausingSink delays raft's loop after it has sent new entries. Its metrics are the only hook at that point.
type pausingSink struct{ metrics.BlackholeSink }

func (*pausingSink) AddSampleWithLabels(key []string, _ float32, _ []metrics.Label) {
	if slices.Contains(key, "dispatchLog") {
		time.Sleep(10 * time.Millisecond)
	}
}

// TestPromotionSurvivesEarlyAcknowledgment lets a learner acknowledge its promotion before raft counts
// it as a voter. The majority needs it, and the cluster is idle.
func TestPromotionSurvivesEarlyAcknowledgment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		leader := s.leader()
		others := s.others(leader)
		s.kill(s.nodes[others[0]])
		learner := s.start(Config{NodeID: "n4", PeerAddress: memnet.Address(), Join: true})
		if _, err := leader.AddMember("n4", learner.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		s.waitConverged(leader)
		time.Sleep(2 * time.Second)
		s.disks[others[1]].Set(30 * time.Millisecond) // otherwise the previous voters would commit the entry meanwhile
		metrics.NewGlobal(&metrics.Config{FilterDefault: true, TimerGranularity: time.Millisecond}, &pausingSink{})
		defer metrics.NewGlobal(&metrics.Config{TimerGranularity: time.Millisecond}, &metrics.BlackholeSink{})

		promoted := make(chan error, 1)
		go func() { promoted <- leader.PromoteMember("n4") }()
		select {
		case err := <-promoted:
			if err != nil {
				t.Errorf("PromoteMember = %v", err)
			}
		case <-time.After(time.Second):
			t.Error("the promotion has not been committed")
		}
	})
}

// TestConcurrentMembershipChangeIsRejected checks that a change has no effect if the membership
// that it was validated against has changed in the meantime.
func TestConcurrentMembershipChangeIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		other := raft.Server{ID: peer.ID("n8", peer.RandomID()), Address: raft.ServerAddress(memnet.Address())}
		at := memnet.Address()
		once := sync.OnceFunc(func() {
			if err := l.raft.AddNonvoter(other.ID, other.Address, 0, 0).Error(); err != nil {
				t.Error(err)
			}
		})
		c.net.mu.Lock()
		c.net.dialed = func(from, to string) {
			if from == l.nodeID && to == at {
				once()
			}
		}
		c.net.mu.Unlock()
		fresh := c.start(Config{NodeID: "n9", PeerAddress: at, Join: true})
		var refusal *lease.MemberError
		if _, err := l.AddMember("n9", at, ""); !errors.As(err, &refusal) || !refusal.Temporary || !strings.Contains(err.Error(), "changed concurrently") {
			t.Fatalf("added despite a concurrent change: %v", err)
		}
		if _, member := l.server(fresh.self); member {
			t.Error("n9 is a member")
		}
		if err := l.RemoveMember("n8"); err != nil {
			t.Fatal(err)
		}
		if _, err := l.AddMember("n9", at, ""); err != nil {
			t.Fatal(err)
		}
	})
}

// TestTransferToUnreachableMember checks that every transfer to an unreachable member is rejected
// after a brief probe, and delays no grant.
func TestTransferToUnreachableMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		ids := c.others(l)
		silent, live := ids[0], ids[1]
		c.net.set(true, bothDirections(silent, l.nodeID, live)...)
		eventually(t, silent+" is silent", func() bool { return l.transport.isUnreachable(c.nodes[silent].self) })
		for i := range 3 {
			rejected := make(chan error, 1)
			go func() {
				_, err := l.TransferLeadership(silent)
				rejected <- err
			}()
			synctest.Wait()
			elapsed.AtMost(t, 0, "a grant during the transfer", func() { acquire(t, l.Replica, i) })
			elapsed.AtMost(t, 3*time.Second, "rejecting the transfer", func() {
				var refusal *lease.MemberError
				if err := <-rejected; !errors.As(err, &refusal) || refusal.ID != silent {
					t.Fatalf("transfer %d: %v", i, err)
				}
			})
		}
		if got, err := l.TransferLeadership(""); err != nil || got != live {
			t.Fatalf("%q leads, %v", got, err)
		}
		next := c.leader(l.nodeID)
		acquire(t, next.Replica, 9)
		c.net.set(false, bothDirections(silent, l.nodeID, live)...)
		c.waitConverged(next)
	})
}

// TestReplicationAvoidsRaftBackoff checks that replication to a member that is down waits for a
// heartbeat instead of failing repeatedly. Otherwise raft would back off, and ignore the member
// for up to 10 s after it returns.
func TestReplicationAvoidsRaftBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs, seen := observer.New(zapcore.DebugLevel)
		c := newCluster(t, 3, func(cfg *Config) { cfg.Logger = zap.New(logs) })
		l := c.leader()
		acquire(t, l.Replica, 0)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		count := func(text string) (n int) {
			for _, e := range seen.All() {
				if strings.Contains(e.Message, text) && strings.Contains(e.Message, cfg.PeerAddress) {
					n++
				}
			}
			return n
		}
		i := 1
		eventually(t, "many heartbeats have failed", func() bool {
			acquire(t, l.Replica, i)
			i++
			return count("failed to heartbeat") >= 8
		})
		if n := count("failed to appendEntries"); n > 3 { // raft's backoff is 40 ms then
			t.Errorf("raft saw %d replication failures during 8 heartbeat failures", n)
		}
		c.start(cfg)
		c.waitConverged(l)
	})
}

// TestWaitUntilReachableIsCanceled checks that replication stops waiting for an unreachable
// member when the node loses leadership or shuts down.
func TestWaitUntilReachableIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		term := l.raft.CurrentTerm()
		id := c.others(l)[0]
		self := c.nodes[id].self
		awaits := func(n *node, term uint64) error {
			reach := n.transport
			reach.recordResult(self, errors.New("it does not answer"))
			done := make(chan error, 1)
			go func() { done <- reach.waitUntilReachable(self, term) }()
			return <-done
		}
		if err := awaits(l, term); err != nil {
			t.Errorf("failed although heartbeats succeed: %v", err)
		}
		follower := c.nodes[id]
		if err := awaits(follower, term); err == nil {
			t.Error("the wait succeeded on a follower, which sends no heartbeats")
		}
		c.net.set(true, bothDirections(id, l.nodeID)...)
		eventually(t, id+" is silent", func() bool { return l.transport.isUnreachable(self) })
		if err := awaits(l, term-1); !errors.Is(err, errObsolete) {
			t.Errorf("in an old term: %v", err)
		}
		done := make(chan error, 1)
		go func() { done <- l.transport.waitUntilReachable(self, l.raft.CurrentTerm()) }()
		c.stop(l)
		if err := <-done; err == nil {
			t.Error("the wait succeeded although the node was closed")
		}
		c.net.set(false, bothDirections(id, l.nodeID)...)
		acquire(t, c.leader().Replica, 0)
	})
}
