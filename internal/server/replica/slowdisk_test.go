package replica

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

const (
	fastSync = 2 * time.Millisecond
	hangs    = time.Hour
	// renewalSlack is how long a holder with a TTL of 10 s can do without a renewal.
	renewalSlack = 5 * time.Second
)

// diskScene is a cluster whose members' sync times can be changed.
type diskScene struct {
	*cluster
	disks map[string]*virtualdisk.Disk
	logs  *observer.ObservedLogs

	mu      sync.Mutex
	running map[string]*node // a copy of cluster.nodes for the load
}

// newDiskScene starts a cluster on fast disks, and waits until it is idle.
func newDiskScene(t *testing.T, members int) *diskScene {
	core, logs := observer.New(zap.InfoLevel)
	s := &diskScene{disks: make(map[string]*virtualdisk.Disk), logs: logs}
	s.cluster = newCluster(t, members, func(cfg *Config) {
		if s.disks[cfg.NodeID] == nil {
			s.disks[cfg.NodeID] = virtualdisk.New(fastSync)
		}
		disk := s.disks[cfg.NodeID]
		cfg.Logger, cfg.WrapLog, cfg.WrapVote, cfg.WrapProbe = zap.New(core), disk.WrapLog, disk.WrapVote, disk.WrapProbe
	})
	t.Cleanup(s.repairAll)
	s.running = maps.Clone(s.nodes)
	waitForLevel(t, s.leader().Replica, machine.NewestLevel)
	time.Sleep(2 * time.Second)
	return s
}

func (s *diskScene) setAll(syncTime time.Duration) {
	for _, disk := range s.disks {
		disk.Set(syncTime)
	}
}

func (s *diskScene) repairAll() {
	for _, disk := range s.disks {
		disk.Repair()
	}
}

// kill stops a node without a transfer, however slow its disk is.
func (s *diskScene) kill(n *node) Config {
	defer s.disks[n.nodeID].Set(s.disks[n.nodeID].Repair())
	s.mu.Lock()
	delete(s.running, n.nodeID)
	s.mu.Unlock()
	return s.stop(n)
}

func (s *diskScene) restart(cfg Config) {
	n := s.start(cfg)
	s.t.Cleanup(s.repairAll) // runs before the node is closed
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running[n.nodeID] = n
}

// isolate cuts or restores all links of a node.
func (s *diskScene) isolate(id string, cut bool) {
	others := slices.DeleteFunc(slices.Collect(maps.Keys(s.disks)), func(other string) bool { return other == id })
	s.net.set(cut, bothDirections(id, others...)...)
}

// awaitHandover waits until the leader is not handing over to a member with a faster disk.
func (s *diskScene) awaitHandover() {
	eventually(s.t, "no handover is in progress", func() bool { return !s.leader().diskWatch.handing.Load() })
}

func (s *diskScene) term() (highest uint64) {
	for _, n := range s.nodes {
		highest = max(highest, n.Term())
	}
	return highest
}

// serving returns the node that serves in the highest term, or nil.
func (s *diskScene) serving() (leader *node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.running {
		if state := n.reportedState(); state.Leader && (leader == nil || state.Term > leader.reportedState().Term) {
			leader = n
		}
	}
	return leader
}

// progress tracks the pauses between the successes of an operation.
type progress struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (p *progress) succeed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.longest, p.last = max(p.longest, time.Since(p.last)), time.Now()
}

func (p *progress) longestPause() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(p.longest, time.Since(p.last))
}

// repeat runs an operation at the leader, ten times a second, until the test ends.
func (s *diskScene) repeat(operation func(leader *node) error) *progress {
	p := &progress{last: time.Now()}
	var group sync.WaitGroup
	group.Go(func() {
		for s.t.Context().Err() == nil {
			if leader := s.serving(); leader != nil && operation(leader) == nil {
				p.succeed()
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
	s.t.Cleanup(func() {
		s.repairAll()
		group.Wait()
	})
	return p
}

func (s *diskScene) renewals() *progress {
	return s.repeat(func(leader *node) error { return leader.confirm(leader.reportedState().Term) })
}

func (s *diskScene) commits() *progress { return s.repeat(commit) }

func commit(leader *node) error {
	_, err := propose(leader.Replica, &machine.Clear{})
	return err
}

func wantPauseBelow(t *testing.T, what string, p *progress, limit time.Duration) {
	t.Helper()
	if pause := p.longestPause(); pause >= limit {
		t.Errorf("%s paused for %v, want less than %v", what, pause, limit)
	}
}

func (s *diskScene) wantElections(since uint64, want int) {
	s.t.Helper()
	if got := int(s.term() - since); got != want {
		s.t.Errorf("%d elections, want %d", got, want)
	}
}

// TestCandidateWithSlowestDisk checks that the members elect another leader if the first candidate's
// own vote takes longer than the election timeout, unless they need that member.
func TestCandidateWithSlowestDisk(t *testing.T) {
	for _, followers := range [][]time.Duration{{3 * time.Second, fastSync}, {hangs, fastSync, fastSync, fastSync}} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, len(followers)+1)
			old := s.leader()
			for i, id := range slices.Sorted(slices.Values(s.others(old))) {
				s.disks[id].Set(followers[i])
			}
			s.kill(old)
			began := time.Now()
			s.leader()
			if took, limit := time.Since(began), 1500*time.Millisecond+4*(followers[0]%hangs); took > limit {
				t.Errorf("with %v, the failover took %v, want at most %v", followers, took, limit)
			}
		})
	}
}

// TestCandidateWaitsForItsOwnVote checks that a candidate does not lead before its vote for itself is on
// disk. After a crash, it could otherwise vote for a second leader in the same term.
func TestCandidateWaitsForItsOwnVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		candidate := s.nodes[s.others(s.leader())[0]]
		s.disks[candidate.nodeID].Set(400 * time.Millisecond)
		forceCandidacy(candidate)
		time.Sleep(700 * time.Millisecond)
		if state := candidate.raft.State(); state != raft.Candidate {
			t.Errorf("the node is %v while it writes its vote, want a candidate", state)
		}
		time.Sleep(200 * time.Millisecond)
		if state := candidate.raft.State(); state != raft.Leader {
			t.Errorf("the node is %v after it has written its vote, want the leader", state)
		}
	})
}

func TestLeaderWithHungDiskIsReplaced(t *testing.T) {
	for _, others := range []time.Duration{fastSync, 150 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			old, term := s.leader(), s.term()
			renewals := s.renewals()
			s.setAll(others)
			s.disks[old.nodeID].Set(hangs)
			elapsed.AtMost(t, 2*time.Second, "failing the commit in flight", func() {
				if err := commit(old); !errors.Is(err, lease.ErrOutcomeUnknown) {
					t.Errorf("commit = %v, want an unknown outcome", err)
				}
			})
			time.Sleep(100*time.Millisecond + 4*others)
			if leader := s.serving(); leader == nil || leader == old {
				t.Errorf("with other disks at %v, the leader has not been replaced", others)
			}
			wantPauseBelow(t, "renewals", renewals, 250*time.Millisecond+4*others)
			s.wantElections(term, 1)
		})
	}
}

func TestTransferOnSlowDisks(t *testing.T) {
	for _, syncTime := range []time.Duration{400 * time.Millisecond, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			old, term := s.leader(), s.term()
			s.setAll(syncTime)
			s.commits()
			target := s.others(old)[0]
			if got, err := old.TransferLeadership(target); err != nil || got != target {
				t.Errorf("with syncs of %v, TransferLeadership = %q, %v; want %s", syncTime, got, err, target)
			}
			s.leader(old.nodeID)
			s.wantElections(term, 1)
		})
	}
}

// TestTransferNeedsWorkingDisks checks that a transfer does not depose a leader whose successor would take far
// longer to write its vote, and that it fails before a client's attempt times out.
func TestTransferNeedsWorkingDisks(t *testing.T) {
	for _, row := range []struct{ target, others time.Duration }{{hangs, fastSync}, {700 * time.Millisecond, fastSync}, {hangs, hangs}} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			leader, term := s.leader(), s.term()
			renewals, target := s.renewals(), s.others(leader)[0]
			s.setAll(row.others)
			s.disks[target].Set(row.target)
			elapsed.AtMost(t, 4500*time.Millisecond, "rejecting the transfer", func() {
				if _, err := leader.TransferLeadership(target); err == nil {
					t.Errorf("leadership was transferred with sync times %+v", row)
				}
			})
			wantPauseBelow(t, "renewals", renewals, 200*time.Millisecond)
			s.wantElections(term, 0)
		})
	}
}

// TestRejectionsDuringTransferTakeTime checks that the manager, which retries its own commands at once, cannot spin.
func TestRejectionsDuringTransferTakeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		leader := s.leader()
		target, _ := leader.server(s.nodes[s.others(leader)[0]].self)
		s.isolate(peer.Name(target.ID), true)
		leader.raft.LeadershipTransferToServer(target.ID, target.Address)
		synctest.Wait()
		began := time.Now()
		if err := commit(leader); !errors.Is(err, lease.ErrNotLeader) || time.Since(began) == 0 {
			t.Errorf("commit = %v after %v, want a rejection after a pause", err, time.Since(began))
		}
	})
}

func TestTransferPrefersWorkingDisk(t *testing.T) {
	for hung := range 2 {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			leader := s.leader()
			followers := slices.Sorted(slices.Values(s.others(leader)))
			s.disks[followers[hung]].Set(hangs)
			if got, err := leader.TransferLeadership(""); err != nil || got != followers[1-hung] {
				t.Errorf("TransferLeadership = %q, %v; want %s", got, err, followers[1-hung])
			}
		})
	}
}

// TestRenewalsResumeAfterLostTransfer makes the target's disk hang in the middle of its election. The others
// wait for it for an election timeout, and then take turns. Raft's random timer may interfere, hence the median.
func TestRenewalsResumeAfterLostTransfer(t *testing.T) {
	pauses := make([]time.Duration, 5)
	for i := range pauses {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			transferFrom, target := s.nodes["n1"], s.nodes["n2"] // n1 has the first turn in an election
			if _, err := s.leader().TransferLeadership("n1"); err != nil {
				t.Fatal(err)
			}
			eventually(t, "n1 leads", func() bool { return s.serving() == transferFrom })
			renewals := s.renewals()
			s.disks["n2"].Set(30 * time.Millisecond)
			go func() {
				eventually(t, "the target is a candidate", target.isCandidate)
				s.disks["n2"].Set(hangs)
			}()
			if got, _ := transferFrom.TransferLeadership("n2"); got == "n2" {
				t.Error("a member became the leader although its disk hangs")
			}
			time.Sleep(time.Second)
			wantPauseBelow(t, "renewals", renewals, 2*time.Second)
			pauses[i] = renewals.longestPause()
		})
	}
	slices.Sort(pauses)
	if limit := 1150 * time.Millisecond; pauses[len(pauses)/2] > limit {
		t.Errorf("renewals paused for %v, want a median of at most %v", pauses, limit)
	}
}

// TestHungMembersReportNoLeader checks members that cannot even hold an election.
func TestHungMembersReportNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		s.setAll(hangs)
		s.commits()
		time.Sleep(time.Second)
		s.kill(old)
		time.Sleep(2 * time.Second)
		for id, n := range s.nodes {
			if _, leader, _ := n.Members(t.Context()); leader != "" {
				t.Errorf("%s reports %s as the leader, want none", id, leader)
			}
		}
	})
}

// TestLeaderClosesWhileFollowersHang checks that a commit which cannot finish does not make Close fail.
func TestLeaderClosesWhileFollowersHang(t *testing.T) {
	for _, limit := range []time.Duration{500 * time.Millisecond, closeTimeout} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			leader := s.leader()
			s.setAll(hangs)
			s.disks[leader.nodeID].Set(fastSync)
			committed := make(chan error, 1)
			go func() { committed <- commit(leader) }()
			time.Sleep(100 * time.Millisecond)
			if err := leader.CloseWithin(limit); err != nil {
				t.Errorf("CloseWithin(%v) = %v", limit, err)
			}
			if err := <-committed; !errors.Is(err, lease.ErrOutcomeUnknown) {
				t.Errorf("commit = %v, want an unknown outcome", err)
			}
		})
	}
}

func TestShortPausesCauseNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		term := s.term()
		s.setAll(100 * time.Millisecond)
		s.commits()
		for range 5 {
			for id := range s.nodes {
				s.isolate(id, true)
				time.Sleep(700 * time.Millisecond)
				s.isolate(id, false)
				time.Sleep(100 * time.Millisecond)
			}
		}
		s.wantElections(term, 0)
	})
}

func TestSecondSilentMemberHardlyDelaysElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 5)
		old := s.leader()
		s.isolate(s.others(old)[0], true)
		s.isolate(old.nodeID, true)
		elapsed.AtMost(t, 1150*time.Millisecond, "the failover", func() { s.leader(old.nodeID) })
	})
}

// TestFormerLeaderAwaitsNoOldVote cuts off a new leader whose request for a silent member's vote is still pending.
func TestFormerLeaderAwaitsNoOldVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		silent := s.leader()
		s.isolate(silent.nodeID, true)
		next := s.leader(silent.nodeID)
		last := s.third(silent, next)
		s.net.set(true, bothDirections(next.nodeID, last.nodeID)...)
		time.Sleep(1100 * time.Millisecond)
		eventually(t, "it is a candidate again", func() bool { next.triggerElection(); return next.isCandidate() })
		time.Sleep(5 * time.Second) // its pre-vote fails
		s.net.set(false, bothDirections(next.nodeID, last.nodeID)...)
		elapsed.AtMost(t, 2*time.Second, "the election", func() { s.leader(silent.nodeID) })
	})
}

func TestSlowDisksAreNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		s.setAll(300 * time.Millisecond)
		members, _, _ := old.Members(t.Context())
		for _, m := range members {
			if m.SyncTime != 300*time.Millisecond {
				t.Errorf("idle member %s reports a sync time of %v, want 300ms", m.ID, m.SyncTime)
			}
		}
		s.commits()
		time.Sleep(5 * time.Second)
		named := s.logs.FilterMessageSnippet("disk is slow").FilterField(zap.String("syncTimes", "n1 300ms, n2 300ms, n3 300ms"))
		if named.Len() != 3 {
			t.Errorf("%d members have logged all sync times, want 3", named.Len())
		}
		s.setAll(2 * time.Second)
		s.logs.TakeAll()
		s.kill(old)
		s.leader()
		noLeader := s.logs.FilterMessageSnippet("there is no leader")
		if named := noLeader.FilterMessageSnippet("slow disks").FilterFieldKey("syncTimes"); named.Len() == 0 || named.Len() != noLeader.Len() {
			t.Errorf("logged %v, want only slow disks as the cause", noLeader.All())
		}
	})
}

// injectFault causes a random fault for 6 s, and describes it.
func (s *diskScene) injectFault(random *rand.Rand) string {
	const length = 6 * time.Second
	leader := s.leader()
	switch random.IntN(5) {
	case 0:
		cfg := s.kill(leader)
		time.Sleep(length)
		s.restart(cfg)
		return "the leader was killed"
	case 1:
		s.isolate(leader.nodeID, true)
		time.Sleep(length)
		s.isolate(leader.nodeID, false)
		return "the leader was cut off"
	case 2:
		before := s.disks[leader.nodeID].Set(hangs)
		time.Sleep(length)
		s.disks[leader.nodeID].Set(before)
		return "the leader's disk hung"
	case 3:
		s.awaitHandover() // no leader can be elected while all disks hang
		s.setAll(hangs)
		time.Sleep(length)
		s.setAll(fastSync)
		return "all disks hung"
	}
	_, err := leader.TransferLeadership("")
	return fmt.Sprintf("a transfer ended with %v", err)
}
