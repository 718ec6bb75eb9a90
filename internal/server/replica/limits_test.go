package replica

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// TestFirstElectionSkipsTimeout checks that a new cluster elects its first leader without
// waiting for an election timeout.
func TestFirstElectionSkipsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		elapsed.AtMost(t, time.Second, "the first grant", func() {
			c := newCluster(t, 3, func(cfg *Config) { cfg.ElectionTimeout = 5 * time.Minute })
			acquire(t, c.leader().Replica, 0)
		})
	})
}

// TestAppendEntriesSizeLimit checks that a message to a follower has at least one entry, and
// otherwise no more bytes than a slow link can carry in time.
func TestAppendEntriesSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entry := func(n int) *raft.Log { return &raft.Log{Data: make([]byte, n)} }
		for _, x := range []struct {
			entries []*raft.Log
			want    int
		}{
			{nil, 0},
			{[]*raft.Log{entry(4 << 20)}, 1},
			{[]*raft.Log{entry(4 << 20), entry(1)}, 1},
			{[]*raft.Log{entry(100 << 10), entry(100 << 10), entry(100 << 10)}, 2},
			{[]*raft.Log{entry(1), entry(1), entry(1)}, 3},
		} {
			args := &raft.AppendEntriesRequest{Entries: x.entries}
			limitEntries(args)
			if len(args.Entries) != x.want {
				t.Errorf("%d entries of %d, want %d", len(args.Entries), len(x.entries), x.want)
			}
		}
	})
}

// sizeCheckingLog fails the test if a follower receives more than maxAppendBytes in one message.
type sizeCheckingLog struct {
	raft.LogStore
	t *testing.T
}

func (l sizeCheckingLog) StoreLogs(logs []*raft.Log) error {
	size := 0
	for _, entry := range logs {
		size += len(entry.Data)
	}
	if size > maxAppendBytes {
		l.t.Errorf("received %d bytes in one message, want at most %d", size, maxAppendBytes)
	}
	return l.LogStore.StoreLogs(logs)
}

// TestFollowerCatchesUpOnLargeEntries checks that a follower catches up, in small messages, on
// large entries that were written while it was down.
func TestFollowerCatchesUpOnLargeEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		cfg := c.stop(c.nodes[c.others(l)[0]])
		writeLargeEntries(t, l.Replica, 40)
		cfg.WrapLog = func(l raft.LogStore) raft.LogStore { return sizeCheckingLog{l, t} }
		c.start(cfg)
		c.waitConverged(c.leader())
	})
}

// writeLargeEntries writes entries of about 128 KiB.
func writeLargeEntries(t *testing.T, r *Replica, n int) {
	t.Helper()
	text := strings.Repeat("x", 128<<10)
	for range n {
		if _, err := propose(r, &machine.GrantLease{TTL: machine.Duration(time.Hour), Metadata: []machine.Meta{{Key: "k", Value: text}}}); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTrailingLogSizeLimit checks that the log kept after a snapshot is limited in bytes, so
// that a restart reads at most a snapshot and twice the log between two snapshots.
func TestTrailingLogSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 1 << 20
		cfg := Config{Dir: t.TempDir(), SnapshotBytes: most, SegmentSize: 256 << 10}
		for range 2 {
			r := open(t, cfg)
			writeLargeEntries(t, r, 40)
			time.Sleep(time.Second) // compact checks the entry sizes once a second
			eventually(t, "the log is compacted", func() bool {
				if err := r.raft.Snapshot().Error(); err != nil {
					t.Fatal(err)
				}
				first, err := r.disk.FirstIndex()
				if err != nil {
					t.Fatal(err)
				}
				last, err := r.disk.LastIndex()
				if err != nil {
					t.Fatal(err)
				}
				return (last-first)*(128<<10) <= most
			})
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestFailedSnapshotIsReported checks that a failed snapshot is counted and retried.
func TestFailedSnapshotIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := open(t, Config{Dir: dir, SnapshotBytes: 1})
		snapshots := filepath.Join(dir, datadir.SnapshotsDir)
		if err := os.RemoveAll(snapshots); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(snapshots, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		acquire(t, r, 0)
		eventually(t, "a snapshot has failed", func() bool { return r.FailedSnapshots() > 0 })
		acquire(t, r, 1) // the log still works
		if err := os.Remove(snapshots); err != nil {
			t.Fatal(err)
		}
		eventually(t, "a snapshot exists", func() bool { // without being requested
			list, err := r.disk.Snapshots.List()
			return err == nil && len(list) > 0
		})
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestLevelSnapshotIsRetried checks that the snapshots required after a level change are also
// retried.
func TestLevelSnapshotIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		n := c.leader()
		waitForLevel(t, n.Replica, machine.NewestLevel)
		listed := func() int {
			list, _ := n.disk.Snapshots.List()
			return len(list)
		}
		eventually(t, "the first snapshots exist", func() bool { return listed() == logstore.Kept && !n.fsm.levelRaised.Load() })
		dir := filepath.Join(n.cfg.Dir, datadir.SnapshotsDir)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(dir, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		n.fsm.levelRaised.Store(true)
		eventually(t, "a snapshot has failed", func() bool { return n.FailedSnapshots() > 0 })
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the snapshots exist", func() bool { return listed() == logstore.Kept })
	})
}

// hangingLog is a log store that blocks a write containing "hang" until the channel is closed.
type hangingLog struct {
	raft.LogStore
	until chan struct{} // nil disables hanging
}

func (h *hangingLog) StoreLogs(logs []*raft.Log) error {
	if until := h.until; until != nil && bytes.Contains(logs[len(logs)-1].Data, []byte("hang")) {
		<-until
	}
	return h.LogStore.StoreLogs(logs)
}

// TestCloseWithHungDisk checks that Close returns an error instead of waiting for a hung disk.
// Once the disk recovers, the node leaves no goroutines and releases the directory lock.
func TestCloseWithHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		until := make(chan struct{})
		dir := t.TempDir()
		r := open(t, Config{Dir: dir, NodeID: "n1", PeerAddress: memnet.Address(), WrapLog: func(l raft.LogStore) raft.LogStore { return &hangingLog{l, until} }})
		waitForLevel(t, r, machine.NewestLevel) // no other entry is in flight
		answered := make(chan error, 1)
		r.Propose(machine.Batch{Commands: []machine.Command{
			&machine.GrantLease{TTL: 1, Owner: "hang"},
		}}, func(_ machine.Outcome, err error) { answered <- err })
		elapsed.AtMost(t, 2*r.stallTimeout(), "Close", func() {
			if err := r.Close(); err == nil || !strings.Contains(err.Error(), "disk is not responding") {
				t.Errorf("Close returned %v", err)
			}
		})
		close(until)
		<-answered
		waitUntilReopenable(t, Config{Dir: dir, NodeID: "n1", PeerAddress: r.cfg.PeerAddress})
	})
}

func waitUntilReopenable(t *testing.T, cfg Config) {
	t.Helper()
	eventually(t, "the directory can be opened again", func() bool {
		again, err := tryOpen(cfg)
		if err != nil {
			return false
		}
		if err := again.Close(); err != nil {
			t.Error(err)
		}
		return true
	})
}

// TestHungDiskOnFirstChangeAfterRestore hangs the identity write that precedes a restored
// server's first change. Propose must not block, the disk must count as hung, and Close must
// return.
func TestHungDiskOnFirstChangeAfterRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, _ := restoredTwice(t)
		r := open(t, Config{Dir: dir})
		r.dir.saving.Lock()
		hung := make(chan struct{})
		r.dir.save = func(file string, text []byte) error { <-hung; return datadir.WriteFile(file, text) }
		r.dir.saving.Unlock()
		answered := make(chan error, 2)
		elapsed.AtMost(t, 0, "Propose", func() {
			for range 2 {
				r.Propose(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "d"}}}, func(_ machine.Outcome, err error) { answered <- err })
			}
		})
		eventually(t, "the disk counts as hanging", r.Hangs)
		if err := r.CloseWithin(time.Millisecond); err == nil || !strings.Contains(err.Error(), "disk is not responding") {
			t.Errorf("CloseWithin returned %v", err)
		}
		for range 2 {
			if err := <-answered; !errors.Is(err, lease.ErrNotLeader) {
				t.Errorf("a change: %v", err)
			}
		}
		close(hung)
		waitUntilReopenable(t, Config{Dir: dir})
	})
}

// TestDeferredProposalsStayInOrder checks the order of proposals that wait for the directory to
// be marked as served.
func TestDeferredProposalsStayInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, _ := restoredTwice(t)
		r := open(t, Config{Dir: dir})
		defer r.Close()
		const changes = 50
		leases := make(chan machine.LeaseID, changes)
		r.dir.saving.Lock() // the disk is slow
		for i := range changes {
			if i == changes/2 {
				r.dir.saving.Unlock()
				for r.dir.identity().Unserved { // the earlier proposals are now still in flight
					runtime.Gosched()
				}
			}
			r.Propose(machine.Batch{Commands: []machine.Command{&machine.GrantLease{TTL: 1e9}}}, func(out machine.Outcome, err error) {
				if err != nil {
					t.Error(err)
					out.Results = make([]machine.Result, 1)
				}
				leases <- out.Results[0].Lease
			})
		}
		last := machine.LeaseID(0)
		for i := range changes {
			next := <-leases
			if next <= last {
				t.Errorf("change %d made lease %d, after %d", i, next, last)
			}
			last = next
		}
	})
}

// TestDeferredProposalsAreSubmittedTogether checks that all deferred proposals are submitted
// before the first one is on disk.
func TestDeferredProposalsAreSubmittedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, _ := restoredTwice(t)
		g := &gate{open: make(chan struct{})}
		close(g.open)
		r := open(t, Config{Dir: dir, WrapLog: func(s raft.LogStore) raft.LogStore { g.LogStore = s; return g }})
		defer r.Close()
		answered := make(chan error, 3)
		r.dir.saving.Lock()
		for range 3 {
			r.Propose(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "d"}}}, func(_ machine.Outcome, err error) { answered <- err })
		}
		g.set(false)
		r.dir.saving.Unlock()
		eventually(t, "all are proposed", func() bool { return len(r.proposer.unsubmitted) == 0 })
		g.set(true)
		for range 3 {
			if err := <-answered; err != nil {
				t.Error(err)
			}
		}
	})
}

// TestSnapshotThresholdSurvivesRestarts checks that bytes and entries written before a restart
// count toward the next snapshot. Otherwise the log of a server that restarts often would grow
// forever.
func TestSnapshotThresholdSurvivesRestarts(t *testing.T) {
	for name, cfg := range map[string]Config{
		"bytes":   {SnapshotBytes: 5 << 20},
		"entries": {SnapshotEntries: 30},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg.Dir = t.TempDir()
				snapshots := func(r *Replica) int {
					list, err := r.disk.Snapshots.List()
					if err != nil {
						t.Fatal(err)
					}
					return len(list)
				}
				for life := 1; ; life++ {
					r := open(t, cfg)
					writeLargeEntries(t, r, 10) // 1.25 MiB
					if life == 5 {
						eventually(t, "a snapshot", func() bool { return snapshots(r) > 0 })
					}
					if err := r.Close(); err != nil {
						t.Fatal(err)
					}
					if life == 5 {
						return
					}
				}
			})
		})
	}
}
