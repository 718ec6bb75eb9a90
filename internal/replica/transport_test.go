package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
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
		var resp raft.AppendEntriesResponse
		if err := third.transport.AppendEntries(old.self, raft.ServerAddress(old.cfg.PeerAddress), empty, &resp); err != nil || !resp.Success {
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
