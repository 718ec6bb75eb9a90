package replica

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
)

// TestFormerLeaderCommitsOnlyComparedEntries sends an empty message with a high commit index to a
// former leader, whose log ends with an entry that the cluster has replaced.
func TestFormerLeaderCommitsOnlyComparedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		old, shared, oldTerm := s.old, s.old.raft.LastIndex(), s.old.Term()
		s.net.set(true, bothDirections(old.nodeID, s.others(old)...)...)
		s.beginAcquire(1)
		next := s.leader(old.nodeID)
		eventually(t, "the former leader steps down", func() bool { return old.raft.State() != raft.Leader })

		// The third member delivers the message, so that the leader cannot repair the log first.
		var third *node
		for _, n := range s.nodes {
			if n != old && n != next {
				third = n
			}
		}
		s.net.set(false, bothDirections(old.nodeID, third.nodeID)...)
		empty := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(next.self), Addr: []byte(next.cfg.PeerAddress)},
			Term:      next.Term(), PrevLogEntry: shared, PrevLogTerm: oldTerm, LeaderCommitIndex: next.raft.CommitIndex(),
		}
		target := peer.Target(old.self, raft.ServerAddress(old.cfg.PeerAddress))
		var resp raft.AppendEntriesResponse
		if err := third.transport.NetworkTransport.AppendEntries(old.self, target, empty, &resp); err != nil || !resp.Success {
			t.Fatalf("AppendEntries = %+v, %v; want success", resp, err)
		}
		time.Sleep(10 * time.Millisecond)
		if locks := countLocks(t, old.store); locks != 1 {
			t.Errorf("the former leader shows %d locks, want only the committed one", locks)
		}
		s.net.set(false, bothDirections(old.nodeID, next.nodeID)...)
		s.waitConverged(s.leader())
	})
}

// TestMessagesAreLimitedBeforeSending checks the commit index and the term of a message that is cut.
func TestMessagesAreLimitedBeforeSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		follower := c.nodes[c.others(l)[0]].self
		large := &raft.Log{Data: make([]byte, maxAppendBytes)}
		message := &raft.AppendEntriesRequest{Term: l.Term(), PrevLogEntry: 10, Entries: []*raft.Log{large, large}, LeaderCommitIndex: 12}
		if err := l.transport.prepare(follower, message); err != nil || message.LeaderCommitIndex != 11 {
			t.Errorf("commit index = %d, %v; want 11, the last entry that is sent", message.LeaderCommitIndex, err)
		}
		message.Term--
		if err := l.transport.prepare(follower, message); !errors.Is(err, errObsolete) {
			t.Errorf("a message of an earlier term = %v, want errObsolete", err)
		}
	})
}

// TestLateTimeoutNowIsIgnored delivers the message of a transfer that its sender has given up.
func TestLateTimeoutNowIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		c.waitConverged(l)
		term, follower := l.Term(), c.nodes[c.others(l)[0]]
		for _, pair := range [][2]*node{{follower, l}, {c.third(l, follower), follower}, {l, follower}} {
			from, to := pair[0], pair[1]
			request := &raft.TimeoutNowRequest{RPCHeader: from.rpcHeader()}
			err := from.transport.NetworkTransport.TimeoutNow(to.self, to.target(), request, &raft.TimeoutNowResponse{})
			if err == nil || err.Error() != errObsolete.Error() { // raft transmits only the text
				t.Errorf("TimeoutNow from %s to %s = %v, want %v", from.nodeID, to.nodeID, err, errObsolete)
			}
			time.Sleep(time.Second)
			if !l.leadsIn(term) {
				t.Fatalf("a late TimeoutNow from %s to %s has deposed %s", from.nodeID, to.nodeID, l.nodeID)
			}
		}
	})
}

// TestStoppedLeaderRetriesWithPauses closes a leader during a transfer, while its disk blocks raft's loop. The
// transfer outlives the shutdown, and keeps sending the entry that its target has not acknowledged.
func TestStoppedLeaderRetriesWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tooMany = 1000
		var failures atomic.Int64
		disk := virtualdisk.New(fastSync)
		core, _ := observer.New(zap.DebugLevel)
		logger := zap.New(core, zap.Hooks(func(entry zapcore.Entry) error {
			if strings.Contains(entry.Message, "failed to appendEntries") && failures.Add(1) == tooMany {
				disk.Set(0) // ends the loop, which would stop virtual time for good
			}
			return nil
		}))
		c := newCluster(t, 3, func(cfg *Config) { cfg.Logger, cfg.WrapLog = logger, disk.WrapLog })
		leader := c.leader()
		target, _ := peer.Find(leader.configuration().Servers, c.others(leader)[0])
		c.stop(c.nodes[peer.Name(target.ID)])
		time.Sleep(2 * time.Second)

		disk.Set(hangs)
		leader.raft.Barrier(0)
		synctest.Wait()
		leader.raft.LeadershipTransferToServer(target.ID, target.Address)
		synctest.Wait()
		leader.transport.inbox.inject(&raft.RequestVoteRequest{RPCHeader: leader.rpcHeader(), Term: leader.Term() + 1, LeadershipTransfer: true})
		synctest.Wait()
		failures.Store(0)
		if err := leader.CloseWithin(100 * time.Millisecond); err == nil {
			t.Error("the leader closed its log on a disk that hangs")
		}
		time.Sleep(time.Second)
		if n := failures.Load(); n < 10 || n >= tooMany {
			t.Errorf("raft tried to replicate %d times, want retries with pauses", n)
		}
		disk.Repair()
		time.Sleep(time.Second) // the leader finishes closing
	})
}

func TestStoppedLeaderRetriesSnapshotsWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		leader := c.leader()
		target, _ := peer.Find(leader.configuration().Servers, c.others(leader)[0])
		request := &raft.InstallSnapshotRequest{RPCHeader: leader.rpcHeader(), Term: leader.Term()}
		c.stop(leader)
		began := time.Now()
		err := leader.transport.InstallSnapshot(target.ID, target.Address, request, new(raft.InstallSnapshotResponse), strings.NewReader(""))
		if err == nil || time.Since(began) == 0 {
			t.Errorf("InstallSnapshot = %v after %v, want a failure after a pause", err, time.Since(began))
		}
	})
}
