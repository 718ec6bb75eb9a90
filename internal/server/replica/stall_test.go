package replica

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// hang makes a member's disk hang, with enough writes behind it to block raft's loop.
func (s *diskScene) hang(n *node) {
	s.disks[n.nodeID].Set(hangs)
	leader := s.leader()
	for range 2 {
		go commit(leader)
		time.Sleep(10 * time.Millisecond)
	}
}

func TestFormerLeaderWithHungDiskConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		s.hang(old)
		next := s.leader(old.nodeID)
		renewals := s.renewals()
		s.kill(s.third(old, next))
		time.Sleep(10 * time.Second)
		wantPauseBelow(t, "renewals", renewals, 200*time.Millisecond)
	})
}

// third returns the member of three that is neither a nor b.
func (c *cluster) third(a, b *node) *node {
	for _, n := range c.nodes {
		if n != a && n != b {
			return n
		}
	}
	return nil
}

// awaitCommit fails unless a member other than old commits an entry within limit.
func (s *diskScene) awaitCommit(limit time.Duration, old *node) {
	s.t.Helper()
	elapsed.AtMost(s.t, limit, "the next commit", func() {
		if err := commit(s.leader(old.nodeID)); err != nil {
			s.t.Error(err)
		}
	})
}

func wantLeaderNamed(t *testing.T, n *node, want string) {
	t.Helper()
	if _, got, _ := n.Members(t.Context()); got != want {
		t.Errorf("%s names %q as the leader, want %q", n.nodeID, got, want)
	}
}

func TestHungLeaderYieldsToSlowDisks(t *testing.T) {
	const ms = time.Millisecond
	for _, followers := range [][]time.Duration{{330 * ms, 580 * ms}, {800 * ms, 800 * ms}, {fastSync, 2 * time.Second}, {260 * ms, 510 * ms, 770 * ms, hangs}} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, len(followers)+1)
			old := s.leader()
			for i, id := range s.others(old) {
				s.disks[id].Set(followers[i])
			}
			s.hang(old)
			s.awaitCommit(2*time.Second+10*followers[len(followers)/2], old)
		})
	}
}

// TestHungLeaderJudgesByItsSuccessorsLinks cuts one link. The other two members can take over exactly if it is not theirs.
func TestHungLeaderJudgesByItsSuccessorsLinks(t *testing.T) {
	t.Run("the leader's link", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			old := s.leader()
			s.net.set(true, bothDirections(old.nodeID, s.others(old)[0])...)
			s.hang(old)
			s.awaitCommit(3*time.Second, old)
		})
	})
	t.Run("the leader's link, since before its term", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			first := s.leader()
			s.isolate(first.nodeID, true)
			old := s.leader(first.nodeID)
			time.Sleep(2 * time.Second)
			s.hang(old)
			bystander := s.third(first, old)
			s.net.set(false, bothDirections(first.nodeID, bystander.nodeID)...)
			s.awaitCommit(5*time.Second, old)
		})
	})
	t.Run("the leader's link, since long ago", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			old := s.leader()
			s.net.set(true, bothDirections(old.nodeID, s.others(old)[0])...)
			for range maxLagEntries + 100 {
				if err := commit(old); err != nil {
					t.Fatal(err)
				}
			}
			s.hang(old)
			time.Sleep(catchUpWait / 2)
			if old.stalled.Load() {
				t.Error("the leader has stepped down at once for a majority that lags")
			}
			s.awaitCommit(catchUpWait, old)
		})
	})
	t.Run("the followers' link", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			leader, renewals := s.leader(), s.renewals()
			others := s.others(leader)
			s.net.set(true, bothDirections(others[0], others[1])...)
			s.hang(leader)
			time.Sleep(10 * time.Second)
			wantPauseBelow(t, "renewals", renewals, 200*time.Millisecond)
		})
	})
}

// TestHungLeaderTestsIdleDisks lets the followers' disks hang after their last write, so they look fast.
func TestHungLeaderTestsIdleDisks(t *testing.T) {
	t.Run("all hang", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			renewals := s.renewals()
			s.hang(s.leader())
			s.setAll(hangs)
			time.Sleep(10 * time.Second)
			wantPauseBelow(t, "renewals", renewals, 200*time.Millisecond)
		})
	})
	t.Run("the best successor's hangs", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 5)
			old, renewals := s.leader(), s.renewals()
			s.hang(old)
			best := old.successors(old.queryOthers(old.servers(), time.Second), 0)[0]
			s.disks[peer.Name(best.ID)].Set(hangs)
			time.Sleep(5 * time.Second)
			s.awaitCommit(100*time.Millisecond, old)
			wantPauseBelow(t, "renewals", renewals, 300*time.Millisecond)
		})
	})
}

func TestReplacedHungLeaderStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		s.hang(old)
		s.isolate(old.nodeID, true)
		next := s.leader(old.nodeID)
		time.Sleep(3 * time.Second)
		wantLeaderNamed(t, old, "")
		s.isolate(old.nodeID, false)
		time.Sleep(2 * time.Second)
		wantLeaderNamed(t, old, next.nodeID)
		if old.reportedState().Leader {
			t.Error("the lease manager of the replaced leader has not stepped down")
		}
		s.isolate(old.nodeID, true)
		time.Sleep(2 * time.Second)
		wantLeaderNamed(t, old, "")
	})
}

// TestHungLeaderStepsDownWithinRaft lets a vote request end the leader's term while its first write hangs. Raft
// then blocks before it announces that.
func TestHungLeaderStepsDownWithinRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		s.setAll(hangs)
		committed := make(chan error, 1)
		go func() { committed <- commit(old) }()
		time.Sleep(10 * time.Millisecond)
		old.transport.inbox.inject(&raft.RequestVoteRequest{RPCHeader: old.rpcHeader(), Term: old.Term() + 1, LeadershipTransfer: true})
		elapsed.AtMost(t, 2*time.Second, "failing the commit", func() {
			if err := <-committed; !errors.Is(err, lease.ErrOutcomeUnknown) {
				t.Errorf("commit = %v, want an unknown outcome", err)
			}
		})
		wantLeaderNamed(t, old, "")
	})
}

// TestHungLeaderDoesNotBlockElection leaves a hung leader one follower, whose vote the others need.
func TestHungLeaderDoesNotBlockElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 5)
		old := s.leader()
		others := s.others(old)
		s.kill(s.nodes[others[0]])
		s.disks[others[1]].Set(5 * time.Second) // too slow for a successor
		s.hang(old)
		s.net.set(true, bothDirections(old.nodeID, others[2:]...)...)
		s.awaitCommit(45*time.Second, old)
	})
}

// TestHeartbeatsEndWithTheTerm lets raft itself step down, while its replication waits for the hung write.
func TestHeartbeatsEndWithTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 5)
		old := s.leader()
		others := s.others(old)
		s.kill(s.nodes[others[0]])
		s.net.set(true, bothDirections(old.nodeID, others[2:]...)...)
		s.disks[old.nodeID].Set(hangs)
		go commit(old) // one write does not block raft's loop
		s.awaitCommit(3*time.Second, old)
	})
}

// TestIsolatedHungLeaderResumes covers a leader that nobody can replace, and that loses its majority for a while.
func TestIsolatedHungLeaderResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 5)
		leader, term := s.leader(), s.term()
		others := s.others(leader)
		s.kill(s.nodes[others[0]])
		s.kill(s.nodes[others[1]])
		s.hang(leader)
		s.isolate(others[2], true)
		time.Sleep(15 * time.Second)
		s.isolate(others[2], false)
		time.Sleep(2 * time.Second)
		wantLeaderNamed(t, leader, leader.nodeID)
		if err := leader.confirm(term); err != nil {
			t.Errorf("confirm = %v", err)
		}
		s.setAll(fastSync)
		elapsed.AtMost(t, time.Second, "a commit after the repair", func() { commit(leader) })
		s.wantElections(term, 0)
	})
}

// TestRenewalsResumeWhileTransferHangs lets all disks hang just after a transfer has tested them.
func TestRenewalsResumeWhileTransferHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		leader, renewals := s.leader(), s.renewals()
		target, _ := leader.server(s.nodes[s.others(leader)[0]].self)
		s.setAll(hangs)
		s.hang(leader)
		go leader.membership.endTerm(target, 0)
		time.Sleep(10 * time.Second)
		wantPauseBelow(t, "renewals", renewals, 1200*time.Millisecond)
	})
}

func TestRankSuccessors(t *testing.T) {
	const ms, term, minIndex = time.Millisecond, 5, 90
	type member struct {
		term, lastIndex uint64
		syncTime        time.Duration
	}
	for name, row := range map[string]struct {
		a, b member
		want string
	}{
		"the longer log":                         {member{5, 99, 2 * ms}, member{5, 100, 30 * ms}, "ba"},
		"with equal logs, the faster disk":       {member{5, 100, 30 * ms}, member{5, 100, 2 * ms}, "ba"},
		"a much faster disk before a longer log": {member{5, 100, 400 * ms}, member{5, 99, 2 * ms}, "ba"},
		"a fast disk that lags does not count":   {member{5, 89, 2 * ms}, member{5, 100, 400 * ms}, "b"},
		"an earlier term does not count":         {member{4, 100, 2 * ms}, member{6, 100, 400 * ms}, "b"},
	} {
		answers := make(map[raft.ServerID]*peerpb.AboutResponse)
		for id, m := range map[raft.ServerID]member{"a": row.a, "b": row.b} {
			answers[id] = &peerpb.AboutResponse{Term: m.term, LastIndex: m.lastIndex, SyncNanos: int64(m.syncTime)}
		}
		got := ""
		for _, s := range rankSuccessors([]raft.Server{{ID: "a"}, {ID: "silent"}, {ID: "b"}}, answers, term, minIndex) {
			got += string(s.ID)
		}
		if got != row.want {
			t.Errorf("%s: ranking = %q, want %q", name, got, row.want)
		}
	}
}

// TestProposeDoesNotWaitForRaftsQueue fills that queue with the barriers of refused transfers.
func TestProposeDoesNotWaitForRaftsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		l := s.leader()
		s.setAll(hangs)
		for range 30 {
			if _, err := l.TransferLeadership(""); err == nil {
				t.Fatal("a transfer succeeded although all disks hang")
			}
		}
		result := make(chan error, 1)
		elapsed.AtMost(t, 0, "Propose", func() {
			l.Propose(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "d"}}}, func(_ machine.Outcome, err error) { result <- err })
		})
		s.repairAll()
		if err := <-result; err != nil {
			t.Errorf("the proposal's result after the disks have recovered = %v, want nil", err)
		}
	})
}

// TestAbandonedProposalIsNotSubmitted checks that a hung leader drops what raft has not seen. Its manager
// could lead again by the time that the proposal commits, and would miss its events.
func TestAbandonedProposalIsNotSubmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCluster(t, 1, nil).leader()
		abandoned := make(chan struct{})
		close(abandoned)
		if err := l.proposer.submit(&proposal{entry: machine.AppendBatch(nil, &machine.Batch{}), abandoned: abandoned}).Error(); err == nil {
			t.Error("raft has committed an abandoned proposal")
		}
	})
}

// TestHungFollowersDoNotWaitTwice loses the leader while its followers' disks hang. The election timeout has
// passed by the time that they recover.
func TestHungFollowersDoNotWaitTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		old := s.leader()
		for _, id := range s.others(old) {
			s.hang(s.nodes[id])
		}
		s.net.set(true, bothDirections(old.nodeID, s.others(old)...)...)
		time.Sleep(5 * time.Second)
		s.repairAll()
		s.awaitCommit(DefaultElectionTimeout*3/4, old)
	})
}

// TestSuccessorWithSlowDiskDeclines covers a disk that becomes slow after the leader has tested it.
func TestSuccessorWithSlowDiskDeclines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		l := s.leader()
		term, successor := l.Term(), s.nodes[s.others(l)[0]]
		s.disks[successor.nodeID].Set(500 * time.Millisecond)
		acquire(t, l.Replica, 0)
		server, _ := l.server(successor.self)
		if err := l.membership.endTerm(server, time.Second); err == nil || !l.leadsIn(term) {
			t.Errorf("the transfer returned %v, want an error and the same leader", err)
		}
	})
}
