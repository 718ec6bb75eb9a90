package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
)

// TestFailingTransfersLeaveTimeForRenewals repeats a transfer whose target cannot be told to take over.
func TestFailingTransfersLeaveTimeForRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		l := s.leader()
		target := s.nodes[s.others(l)[0]]
		target.Retire()
		if _, err := l.TransferLeadership(target.nodeID); err == nil {
			t.Fatal("a member that is shutting down has accepted the leadership")
		}
		failed := time.Now()
		l.TransferLeadership(target.nodeID)
		if gap := time.Since(failed); gap < DefaultElectionTimeout {
			t.Errorf("the next transfer ended after %v, want a pause of an election timeout before it", gap)
		}
	})
}

func TestRetiredMemberLeavesElectionToOthers(t *testing.T) {
	for range 8 { // either follower may notice first
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			l := s.leader()
			retired := s.nodes[s.others(l)[0]]
			retired.Retire()
			s.kill(l)
			elapsed.AtMost(t, DefaultElectionTimeout, "the election", func() {
				if s.leader() == retired {
					t.Error("the member that is shutting down was elected")
				}
			})
		})
	}
}

// TestHandoverIsCalledOff slows down all disks while the leader tests those of its successor.
func TestHandoverIsCalledOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		l := s.leader()
		term := s.term()
		s.disks[l.nodeID].Set(600 * time.Millisecond)
		s.commits()
		eventually(t, "the handover begins", l.diskWatch.handing.Load)
		s.setAll(600 * time.Millisecond)
		time.Sleep(20 * time.Second)
		s.wantElections(term, 0)
	})
}
