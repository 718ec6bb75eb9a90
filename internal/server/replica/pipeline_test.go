package replica

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// TestFailedResponseUnblocksSender checks that sending fails after a rejection, when raft reads
// no further response. A blocked sender would stall that follower's replication, and shutdown.
func TestFailedResponseUnblocksSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		l := c.leader()
		follower, _ := peer.Find(l.configuration().Servers, c.others(l)[0])
		p, err := l.transport.AppendEntriesPipeline(follower.ID, follower.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		go func() { <-p.Consumer() }()
		for sent := 0; err == nil; sent++ {
			if sent == 10 {
				t.Fatal("the pipeline still accepts messages after a rejection")
			}
			mismatched := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: l.Term(), PrevLogEntry: 1}
			_, err = p.AppendEntries(mismatched, new(raft.AppendEntriesResponse))
		}
	})
}
