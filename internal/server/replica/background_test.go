package replica

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// syncTime is how long a write to a slowDisk takes.
const syncTime = 2 * time.Millisecond

// slowDisk is a log store whose writes take time, and can be interrupted before they reach the disk.
type slowDisk struct {
	raft.LogStore
	next    atomic.Pointer[chan error] // if set, the next write waits for its result here
	writing atomic.Int32
	t       *testing.T
}

func (d *slowDisk) StoreLogs(logs []*raft.Log) error {
	if d.writing.Add(1) > 1 {
		d.t.Error("two writes overlap")
	}
	defer d.writing.Add(-1)
	if result := d.next.Swap(nil); result != nil {
		if err := <-*result; err != nil {
			return err
		}
	}
	time.Sleep(syncTime)
	return d.LogStore.StoreLogs(logs)
}

// interrupt makes the next write wait until its result is sent: nil completes it, and an error
// loses it.
func (d *slowDisk) interrupt() chan<- error {
	result := make(chan error)
	d.next.Store(&result)
	return result
}

// syncScene is a cluster on slow disks, whose leader has granted lock/0.
type syncScene struct {
	*cluster
	old   *node // the first leader
	disks map[string]*slowDisk
}

func newSyncScene(t *testing.T, members int) *syncScene {
	s := &syncScene{disks: make(map[string]*slowDisk)}
	s.cluster = newCluster(t, members, func(cfg *Config) {
		d := &slowDisk{t: t}
		s.disks[cfg.NodeID] = d
		cfg.WrapLog = func(l raft.LogStore) raft.LogStore { d.LogStore = l; return d }
	})
	s.old = s.leader()
	waitForLevel(t, s.old.Replica, machine.NewestLevel)
	acquire(t, s.old.Replica, 0)
	s.waitConverged(s.old)
	return s
}

// beginAcquire proposes the grant of a lock to the first leader, and returns its pending result.
func (s *syncScene) beginAcquire(n int) <-chan error {
	result := make(chan error, 1)
	cmd := &machine.Acquire{Request: machine.RequestID(n + 1), Names: []string{fmt.Sprint("lock/", n)}, Mode: machine.Exclusive, TTL: 1e9}
	s.old.Propose(machine.Batch{Stamp: 1, Commands: []machine.Command{cmd}}, func(_ machine.Outcome, err error) { result <- err })
	return result
}

// sendUnsynced makes the first leader replicate the grant of lock/1 to some followers while its own
// write hangs. It checks that no member commits the entry.
func (s *syncScene) sendUnsynced(to ...string) (write chan<- error, grant <-chan error) {
	s.t.Helper()
	committed := s.old.raft.CommitIndex()
	write = s.disks[s.old.nodeID].interrupt()
	grant = s.beginAcquire(1)
	time.Sleep(100 * time.Millisecond)
	for _, id := range to {
		if last, _ := s.nodes[id].disk.LastIndex(); last != committed+1 {
			s.t.Errorf("%s has entries up to %d on disk, want %d", id, last, committed+1)
		}
	}
	for id, n := range s.nodes {
		if n.raft.CommitIndex() > committed {
			s.t.Errorf("%s has committed an entry that the leader has not synced", id)
		}
	}
	return write, grant
}

func TestCommitTakesOneSync(t *testing.T) {
	for _, members := range []int{1, 2, 3, 5} {
		synctest.Test(t, func(t *testing.T) {
			s := newSyncScene(t, members)
			began := time.Now()
			for n := range 10 {
				acquire(t, s.old.Replica, 1+n)
			}
			if took := time.Since(began) / 10; took != syncTime {
				t.Errorf("a commit on %d members took %v, want one sync of %v", members, took, syncTime)
			}
		})
	}
}

// TestLoneVoterWritesBeforeCommit checks a leader that needs no acknowledgment to commit, so that
// there is none to withhold.
func TestLoneVoterWritesBeforeCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 2)
		if err := s.old.RemoveMember(s.others(s.old)[0]); err != nil {
			t.Fatal(err)
		}
		write, grant := s.sendUnsynced()
		write <- nil
		if err := <-grant; err != nil {
			t.Error(err)
		}
	})
}

// TestCatchUpWaitsForLeadersCopy checks the acknowledgment of a follower that has just returned,
// which raft does not pipeline.
func TestCatchUpWaitsForLeadersCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		id := s.others(s.old)[0]
		cfg := s.stop(s.nodes[id])
		s.waitUnreachable(s.old, id)
		write, grant := s.sendUnsynced(s.others(s.old)...)
		returned := s.start(cfg)
		eventually(t, "the follower has the entry", func() bool { return returned.raft.LastIndex() == s.old.raft.LastIndex() })
		time.Sleep(50 * time.Millisecond)
		if len(grant) > 0 {
			t.Error("the grant was completed before the leader synced it")
		}
		write <- nil
		if err := <-grant; err != nil {
			t.Error(err)
		}
	})
}

// TestLeaderLosesPowerBeforeSync cuts the leader's power after it has sent an entry and before it
// has synced it. Any majority may then elect a leader. The entry must not have been acknowledged,
// and must end up on all members or on none.
func TestLeaderLosesPowerBeforeSync(t *testing.T) {
	const old, first, second = 0, 1, 2 // the members' roles; the entry reaches them in this order
	for _, row := range []struct {
		receivers     int
		winner, voter int
		kept          bool
	}{
		{0, old, first, false}, {0, first, old, false}, {0, first, second, false},
		{1, old, second, false}, {1, second, old, false}, {1, first, old, true}, {1, first, second, true},
		{2, first, old, true}, {2, first, second, true},
	} {
		t.Run(fmt.Sprintf("%+v", row), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSyncScene(t, 3)
				ids := append([]string{s.old.nodeID}, s.others(s.old)...)
				for _, id := range ids[1+row.receivers:] {
					s.net.set(true, direction{ids[old], id})
				}
				write, grant := s.sendUnsynced(ids[1 : 1+row.receivers]...)
				links := append(bothDirections(ids[old], ids[1:]...), bothDirections(ids[first], ids[second])...)
				s.net.set(true, links...) // no election may happen while the members stop
				write <- syscall.EIO
				configs := []Config{s.stop(s.nodes[ids[old]]), s.stop(s.nodes[ids[first]]), s.stop(s.nodes[ids[second]])}
				if err := <-grant; !errors.Is(err, lease.ErrOutcomeUnknown) {
					t.Errorf("grant = %v, want an unknown outcome", err)
				}
				s.net.set(false, links...)

				for role := range configs {
					if role != row.winner {
						configs[role].ElectionTimeout = time.Hour
					}
				}
				s.start(configs[row.winner])
				s.start(configs[row.voter])
				leader := s.leader()
				locks := map[bool]int{false: 1, true: 2}[row.kept]
				if got := countLocks(t, leader.store); leader.nodeID != ids[row.winner] || got != locks {
					t.Fatalf("%s leads with %d locks, want %s with %d", leader.nodeID, got, ids[row.winner], locks)
				}
				acquire(t, leader.Replica, locks)
				s.start(configs[old+first+second-row.winner-row.voter])
				s.waitConverged(leader)
			})
		})
	}
}

// TestNewTermWaitsForBackgroundWrite checks that a former leader takes no part in a later term
// while its log is not on disk, and catches up once the write returns.
func TestNewTermWaitsForBackgroundWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		term := s.old.Term()
		write, grant := s.sendUnsynced(s.others(s.old)...)
		next := s.leader(s.old.nodeID)
		acquire(t, next.Replica, 2)
		time.Sleep(time.Second)
		if stored := s.old.disk.Term(); stored != term {
			t.Errorf("the former leader has stored term %d during a write from term %d", stored, term)
		}
		write <- nil
		if err := <-grant; !errors.Is(err, lease.ErrOutcomeUnknown) {
			t.Errorf("grant = %v, want an unknown outcome", err)
		}
		s.waitConverged(s.leader())
	})
}

// TestFailedBackgroundWrite checks that the leader stops, and lets another member take over even if
// its process does not exit.
func TestFailedBackgroundWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		write, grant := s.sendUnsynced(s.others(s.old)...)
		write <- syscall.ENOSPC
		if err := <-grant; !errors.Is(err, lease.ErrOutcomeUnknown) {
			t.Errorf("grant = %v, want an unknown outcome", err)
		}
		if err := s.old.Err(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Err = %v, want ENOSPC", err)
		}
		next := s.leader(s.old.nodeID)
		acquire(t, next.Replica, 2)
		s.start(s.stop(s.old))
		s.waitConverged(next)
	})
}

// TestOneBackgroundWriteAtATime checks that later entries wait for a slow write instead of piling
// up, and that its entries can be read in the meantime.
func TestOneBackgroundWriteAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		write, grant := s.sendUnsynced(s.others(s.old)...)
		last := s.old.raft.LastIndex()
		later := s.beginAcquire(2)
		time.Sleep(50 * time.Millisecond)
		var entry raft.Log
		if err := s.old.disk.GetLog(last, &entry); err != nil || entry.Index != last || s.old.raft.LastIndex() != last {
			t.Errorf("GetLog = %d, %v, and the log ends at %d; want entry %d as the last", entry.Index, err, s.old.raft.LastIndex(), last)
		}
		write <- nil
		if err := errors.Join(<-grant, <-later); err != nil {
			t.Error(err)
		}
	})
}

func TestCloseWaitsForBackgroundWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		write, _ := s.sendUnsynced(s.others(s.old)...)
		last := s.old.raft.LastIndex()
		time.AfterFunc(500*time.Millisecond, func() { write <- nil })
		cfg := s.stop(s.old)
		for _, id := range s.others(s.old) {
			s.stop(s.nodes[id])
		}
		if got := s.start(cfg).raft.LastIndex(); got != last {
			t.Errorf("the log ends at %d after a restart, want %d", got, last)
		}
	})
}
