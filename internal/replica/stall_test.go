package replica

import (
	"testing"
	"testing/synctest"
	"time"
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
