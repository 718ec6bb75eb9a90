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

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/test/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// TestTheFirstLeaderWaitsForNoTimeout: a new cluster elects its first leader
// without waiting for an election timeout.
func TestTheFirstLeaderWaitsForNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.ElectionTimeout = 5 * time.Minute })
		l := c.leader()
		acquire(t, l.Replica, 0)
	})
}

// TestMessagesAreBoundedInBytes: a message to a follower has at least one
// entry, and no more bytes than a slow link carries in time.
func TestMessagesAreBoundedInBytes(t *testing.T) {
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

// TestAFollowerCatchesUpWithLargeEntries: a follower that was down while large
// entries were written catches up.
func TestAFollowerCatchesUpWithLargeEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		cfg := c.stop(c.nodes[c.others(l)[0]])
		large(t, l.Replica, 40)
		c.start(cfg)
		c.same(c.leader())
	})
}

// large writes entries of about 128 KiB.
func large(t *testing.T, r *Replica, n int) {
	t.Helper()
	text := strings.Repeat("x", 128<<10)
	for range n {
		if _, err := propose(r, &machine.GrantLease{TTL: machine.Duration(time.Hour), Metadata: []machine.Meta{{Key: "k", Value: text}}}); err != nil {
			t.Fatal(err)
		}
	}
}

// TestALogOfLargeEntriesIsBounded: the log kept behind a snapshot is bounded in
// bytes, so that a restart reads no more than a snapshot and twice the log
// between two snapshots.
func TestALogOfLargeEntriesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 1 << 20
		cfg := Config{Dir: t.TempDir(), SnapshotBytes: most, SegmentSize: 256 << 10}
		for range 2 {
			r := open(t, cfg)
			large(t, r, 40)
			time.Sleep(time.Second) // compact looks at the sizes of the entries once a second
			eventually(t, "the log is cut", func() bool {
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

// TestASnapshotThatFailsIsTold: a snapshot that cannot be written is reported,
// and tried again.
func TestASnapshotThatFailsIsTold(t *testing.T) {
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
		eventually(t, "one has failed", func() bool { return r.FailedSnapshots() > 0 })
		acquire(t, r, 1) // the log goes on
		if err := os.Remove(snapshots); err != nil {
			t.Fatal(err)
		}
		eventually(t, "one is there", func() bool { // with nobody asking for it
			list, err := r.disk.Snapshots.List()
			return err == nil && len(list) > 0
		})
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestASnapshotOfANewLevelIsTriedAgain: the snapshots that a rise of the level
// needs are tried again, too.
func TestASnapshotOfANewLevelIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		n := c.leader()
		raised(t, n.Replica, machine.NewestLevel)
		listed := func() int {
			list, _ := n.disk.Snapshots.List()
			return len(list)
		}
		eventually(t, "the first are there", func() bool { return listed() == logstore.Kept && !n.fsm.rose.Load() })
		dir := filepath.Join(n.cfg.Dir, datadir.SnapshotsDir)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(dir, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		n.fsm.rose.Store(true)
		eventually(t, "one has failed", func() bool { return n.FailedSnapshots() > 0 })
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
		eventually(t, "they are there", func() bool { return listed() == logstore.Kept })
	})
}

// hangs is a log store that hangs at a write of the text "hang", until it is
// told to go on.
type hangs struct {
	raft.LogStore
	until chan struct{} // nil while it works
}

func (h *hangs) StoreLogs(logs []*raft.Log) error {
	if until := h.until; until != nil && bytes.Contains(logs[len(logs)-1].Data, []byte("hang")) {
		<-until
	}
	return h.LogStore.StoreLogs(logs)
}

// TestCloseWithADiskThatHangs: a node whose disk hangs still ends, and says
// why. Once the disk answers, nothing is left of it: no goroutine, and no lock
// on the directory.
func TestCloseWithADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		until := make(chan struct{})
		dir := t.TempDir()
		r := open(t, Config{Dir: dir, NodeID: "n1", PeerAddress: memnet.Address(), WrapLog: func(l raft.LogStore) raft.LogStore { return &hangs{l, until} }})
		raised(t, r, machine.NewestLevel) // no other entry is under way
		answered := make(chan error, 1)
		r.Propose(machine.Batch{Commands: []machine.Command{
			&machine.GrantLease{TTL: 1, Owner: "hang"},
		}}, func(_ machine.Outcome, err error) { answered <- err })
		err := r.Close()
		if err == nil || !strings.Contains(err.Error(), "disk did not answer") {
			t.Errorf("%v", err)
		}
		close(until)
		<-answered
		opensAgain(t, Config{Dir: dir, NodeID: "n1", PeerAddress: r.cfg.PeerAddress})
	})
}

func opensAgain(t *testing.T, cfg Config) {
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

// TestADiskThatHangsAtTheFirstChange of a restored server, which is noted in the directory
// before: the manager goes on, the disk counts as hanging, and the server can be ended.
func TestADiskThatHangsAtTheFirstChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, _ := restoredTwice(t)
		r := open(t, Config{Dir: dir})
		r.dir.saving.Lock()
		hung := make(chan struct{})
		r.dir.save = func(file string, text []byte) error { <-hung; return datadir.WriteFile(file, text) }
		r.dir.saving.Unlock()
		proposed, answered := make(chan struct{}), make(chan error, 2)
		go func() {
			defer close(proposed)
			for range 2 {
				r.Propose(machine.Batch{Commands: []machine.Command{&machine.Declare{Name: "d"}}}, func(_ machine.Outcome, err error) { answered <- err })
			}
		}()
		<-proposed // the manager does not wait for the disk
		eventually(t, "the disk counts as hanging", r.Hangs)
		if err := r.CloseWithin(time.Millisecond); err == nil || !strings.Contains(err.Error(), "disk did not answer") {
			t.Errorf("it ended with %v", err)
		}
		for range 2 {
			if err := <-answered; !errors.Is(err, lease.ErrNotLeader) {
				t.Errorf("a change: %v", err)
			}
		}
		close(hung)
		opensAgain(t, Config{Dir: dir})
	})
}

// TestTheFirstChangesStayInOrder, though they wait until the directory says that it is served.
func TestTheFirstChangesStayInOrder(t *testing.T) {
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
				for r.dir.identity().Unserved { // then those before are still on their way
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

// TestWhatWaitedIsProposedTogether, before the first of it is on the disk.
func TestWhatWaitedIsProposedTogether(t *testing.T) {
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
		eventually(t, "all are proposed", func() bool { return r.proposer.deferred.Load() == 0 })
		g.set(true)
		for range 3 {
			if err := <-answered; err != nil {
				t.Error(err)
			}
		}
	})
}

// TestWhoRestartsOftenTakesSnapshots: what was written before a restart counts, in bytes
// and in entries. Otherwise the log of a server that never lives long grows for ever.
func TestWhoRestartsOftenTakesSnapshots(t *testing.T) {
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
					large(t, r, 10) // 1.25 MiB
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

// fullStore makes snapshots as raft's store does on a full disk: their end fails, and
