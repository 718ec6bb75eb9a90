package replica

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/lease/machine"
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

// TestBusyLeaderFindsSuccessorBesideSilentMember lets the log grow while the leader waits for the silent one.
func TestBusyLeaderFindsSuccessorBesideSilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withShortLog)
		l := c.leader()
		waitForLevel(t, l.Replica, machine.NewestLevel)
		c.waitConverged(l)
		c.net.set(true, bothDirections(l.nodeID, c.others(l)[0])...)
		var load sync.WaitGroup
		defer load.Wait()
		load.Go(func() {
			for range 20 {
				time.Sleep(100 * time.Millisecond)
				commit(l)
			}
		})
		if _, err := l.membership.transferTarget(""); err != nil {
			t.Errorf("transferTarget = %v, want the member that responds", err)
		}
	})
}
