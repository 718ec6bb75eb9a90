package replica

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/lease/machine"
)

// takeSnapshot takes a snapshot, and returns the message in which a leader would send it.
func takeSnapshot(t *testing.T, leader *node) (*raft.InstallSnapshotRequest, []byte) {
	t.Helper()
	future := leader.raft.Snapshot()
	if err := future.Error(); err != nil {
		t.Fatal(err)
	}
	meta, content, err := future.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer content.Close()
	data, err := io.ReadAll(content)
	if err != nil {
		t.Fatal(err)
	}
	return &raft.InstallSnapshotRequest{
		RPCHeader: leader.rpcHeader(), SnapshotVersion: meta.Version, Term: leader.Term(), LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
	}, data
}

func (n *node) target() raft.ServerAddress {
	return peer.Target(n.self, raft.ServerAddress(n.cfg.PeerAddress))
}

func sendSnapshot(from, to *node, request *raft.InstallSnapshotRequest, data io.Reader) (response raft.InstallSnapshotResponse, err error) {
	err = from.transport.NetworkTransport.InstallSnapshot(to.self, to.target(), request, &response, data)
	return response, err
}

func wantLastIndex(t *testing.T, n *node, want uint64) {
	t.Helper()
	if last, _ := n.disk.LastIndex(); last != want {
		t.Errorf("the log of %s ends at %d, want %d", n.nodeID, last, want)
	}
}

func TestLateSnapshotKeepsLaterEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		follower := s.nodes[s.others(s.old)[0]]
		request, data := takeSnapshot(t, s.old)
		acquire(t, s.old.Replica, 1)
		s.waitConverged(s.old)
		if response, err := sendSnapshot(s.old, follower, request, bytes.NewReader(data)); err != nil || !response.Success {
			t.Errorf("InstallSnapshot = %+v, %v; want success", response, err)
		}
		wantLastIndex(t, follower, s.old.raft.LastIndex())

		request.Term--
		if response, err := sendSnapshot(s.old, follower, request, bytes.NewReader(data)); err != nil || response.Success || response.Term != s.old.Term() {
			t.Errorf("InstallSnapshot of an earlier term = %+v, %v; want a rejection with the current term", response, err)
		}
	})
}

func TestSnapshotOlderThanTheLogIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withShortLog)
		l := c.leader()
		waitForLevel(t, l.Replica, machine.NewestLevel)
		follower := c.nodes[c.others(l)[0]]
		request, data := takeSnapshot(t, l)
		for i := range 20 {
			acquire(t, l.Replica, i)
		}
		c.waitConverged(l)
		takeSnapshot(t, follower)
		if response, err := sendSnapshot(l, follower, request, bytes.NewReader(data)); err != nil || !response.Success {
			t.Errorf("InstallSnapshot = %+v, %v; want success", response, err)
		}
		wantLastIndex(t, follower, l.raft.LastIndex())
	})
}

// TestUnwritableSnapshotIsDrained checks that the rest of a snapshot cannot be taken for the next message.
func TestUnwritableSnapshotIsDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newCluster(t, 1, nil).leader()
		if err := os.RemoveAll(filepath.Join(l.cfg.Dir, datadir.SnapshotsDir)); err != nil {
			t.Fatal(err)
		}
		data := bytes.NewReader(make([]byte, 100))
		_, err := l.transport.inbox.receiveSnapshot(&raft.InstallSnapshotRequest{Size: 100}, data)
		if err == nil || data.Len() > 0 || l.FailedSnapshots() != 1 {
			t.Errorf("error %v, %d unread bytes, %d failed snapshots; want an error, 0 and 1", err, data.Len(), l.FailedSnapshots())
		}
	})
}

// TestBackupIgnoresReplacedLog reads the directory of a member that died after it had stored a leader's snapshot.
func TestBackupIgnoresReplacedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := open(t, Config{Dir: dir})
		index, state := r.raft.LastIndex(), snapshot{*r.note.Load(), r.cfg.Store.View()}
		acquire(t, r, 0) // never committed, as far as the snapshot's history goes
		_, transport := raft.NewInmemTransport("")
		sink, err := r.disk.Snapshots.Create(1, index, r.Term()+1, r.configuration().Servers, 1, transport)
		if err := errors.Join(err, state.Persist(sink), r.Close()); err != nil {
			t.Fatal(err)
		}
		_, read, err := readDirectory(dir)
		if err != nil || read.view.Counts().Locks != 0 {
			t.Errorf("the directory has the locks of its replaced log, or cannot be read: %v", err)
		}
	})
}

// TestSnapshotKeepsEntriesBeingWritten sends a snapshot while the follower writes its last entry and the next one.
// The follower acknowledges both before it learns that they are committed.
func TestSnapshotKeepsEntriesBeingWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		follower := s.nodes[s.others(s.old)[0]]
		third := s.third(s.old, follower)
		s.net.set(true, bothDirections(s.old.nodeID, follower.nodeID)...)
		before := s.old.raft.LastIndex()
		acquire(t, s.old.Replica, 1)
		request, data := takeSnapshot(t, s.old)
		acquire(t, s.old.Replica, 2)
		entries := &raft.AppendEntriesRequest{
			RPCHeader: s.old.rpcHeader(), Term: s.old.Term(), PrevLogEntry: before, PrevLogTerm: s.old.Term(), Entries: []*raft.Log{{}, {}},
		}
		if err := errors.Join(s.old.disk.GetLog(before+1, entries.Entries[0]), s.old.disk.GetLog(before+2, entries.Entries[1])); err != nil {
			t.Fatal(err)
		}
		write := s.disks[follower.nodeID].interrupt()
		go third.transport.NetworkTransport.AppendEntries(follower.self, follower.target(), entries, &raft.AppendEntriesResponse{})
		synctest.Wait()
		time.AfterFunc(100*time.Millisecond, func() { write <- nil })
		if response, err := sendSnapshot(third, follower, request, bytes.NewReader(data)); err != nil || !response.Success {
			t.Errorf("InstallSnapshot = %+v, %v; want success", response, err)
		}
		wantLastIndex(t, follower, before+2)
		s.healAll()
	})
}

// TestPartialSnapshotsChangeNothing lets a leader fall silent in the middle of several snapshots.
func TestPartialSnapshotsChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSyncScene(t, 3)
		follower := s.nodes[s.others(s.old)[0]]
		request, _ := takeSnapshot(t, s.old)
		request.LastLogIndex, request.ConfigurationIndex, request.Size = 1000, 999, 100<<20
		silence, giveUp := io.Pipe()
		for range 3 {
			go sendSnapshot(s.old, follower, request, io.MultiReader(bytes.NewReader(make([]byte, 1<<20)), silence))
			time.Sleep(10 * time.Millisecond)
		}
		downloads := func() int {
			files, _ := filepath.Glob(filepath.Join(follower.cfg.Dir, datadir.SnapshotsDir, "*"+datadir.Unfinished))
			return len(files)
		}
		if n := downloads(); n != 1 {
			t.Errorf("the follower has %d unfinished snapshots, want 1", n)
		}
		s.net.set(true, bothDirections(s.old.nodeID, s.others(s.old)...)...)
		elapsed.AtMost(t, 2*DefaultElectionTimeout, "the next grant", func() { acquire(t, s.leader(s.old.nodeID).Replica, 1) })
		giveUp.CloseWithError(iotest.ErrTimeout)
		s.stop(s.old)
		s.waitConverged(s.leader())
		if n := downloads(); n != 0 {
			t.Errorf("the follower has %d unfinished snapshots after their connections closed, want 0", n)
		}
	})
}

// withShortLog makes members keep one entry before their snapshot.
func withShortLog(cfg *Config) { cfg.TrailingEntries, cfg.SegmentSize = 1, 256 }

// TestSnapshotReplacesLongerLog covers a former leader whose uncommitted entries, with a membership change, reach beyond the next leader's log.
func TestSnapshotReplacesLongerLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withShortLog)
		old := c.leader()
		waitForLevel(t, old.Replica, machine.NewestLevel)
		c.waitConverged(old)
		c.net.set(true, bothDirections(old.nodeID, c.others(old)...)...)
		old.raft.AddNonvoter("n4", "127.0.0.1:1", 0, 0)
		for range 50 {
			old.raft.Barrier(0)
		}
		next := c.leader(old.nodeID)
		for i := range 20 {
			acquire(t, next.Replica, i)
		}
		takeSnapshot(t, next)
		third := c.third(old, next)
		eventually(t, "the third member has caught up", func() bool { return third.raft.AppliedIndex() == next.raft.LastIndex() })
		takeSnapshot(t, third)
		if _, err := next.TransferLeadership(third.nodeID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * rpcTimeout) // until no message with the compacted entries is on its way
		next = c.leader(old.nodeID, next.nodeID)
		if old.raft.LastIndex() <= next.raft.LastIndex() {
			t.Fatalf("the former leader's log ends at %d, want it beyond %d", old.raft.LastIndex(), next.raft.LastIndex())
		}
		c.healAll()
	})
}

// TestEntriesAfterSnapshotAreAcceptedTwice repeats a message whose response the leader has missed.
func TestEntriesAfterSnapshotAreAcceptedTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withShortLog)
		l := c.leader()
		waitForLevel(t, l.Replica, machine.NewestLevel)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		for i := range 20 {
			acquire(t, l.Replica, i)
		}
		snapshot, _ := takeSnapshot(t, l)
		follower := c.start(cfg)
		acquire(t, l.Replica, 20)
		c.waitConverged(l)
		if follower.disk.Contains(snapshot.LastLogIndex, snapshot.LastLogTerm) {
			t.Fatal("the follower has caught up without a snapshot")
		}
		request := &raft.AppendEntriesRequest{
			RPCHeader: l.rpcHeader(), Term: l.Term(), PrevLogEntry: snapshot.LastLogIndex, PrevLogTerm: snapshot.LastLogTerm, Entries: []*raft.Log{{}},
		}
		var response raft.AppendEntriesResponse
		err := errors.Join(l.disk.GetLog(snapshot.LastLogIndex+1, request.Entries[0]),
			l.transport.NetworkTransport.AppendEntries(follower.self, follower.target(), request, &response))
		if err != nil || !response.Success {
			t.Errorf("AppendEntries = %+v, %v; want success", response, err)
		}
	})
}

// TestUncommittedEntriesAreNotSkipped sends a former leader a message that begins before its log does, and
// that replaces its last entry.
func TestUncommittedEntriesAreNotSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, withShortLog)
		old := c.leader()
		waitForLevel(t, old.Replica, machine.NewestLevel)
		for i := range 20 {
			acquire(t, old.Replica, i)
		}
		c.waitConverged(old)
		snapshot, _ := takeSnapshot(t, old)
		c.net.set(true, bothDirections(old.nodeID, c.others(old)...)...)
		old.raft.Barrier(0)
		next := c.leader(old.nodeID)
		eventually(t, "the former leader steps down", func() bool { return old.raft.State() != raft.Leader })
		first, _ := old.disk.FirstIndex()
		replaced := old.raft.LastIndex()
		if replaced <= snapshot.LastLogIndex || first < 2 {
			t.Fatalf("the former leader has entries %d to %d, want a compacted log with an entry after %d", first, replaced, snapshot.LastLogIndex)
		}

		request := &raft.AppendEntriesRequest{RPCHeader: next.rpcHeader(), Term: next.Term(), PrevLogEntry: first - 1, PrevLogTerm: snapshot.LastLogTerm}
		for index := first; index <= replaced; index++ {
			entry := new(raft.Log)
			if err := next.disk.GetLog(index, entry); err != nil {
				t.Fatal(err)
			}
			request.Entries = append(request.Entries, entry)
		}
		third := c.third(old, next) // it delivers the message, so that the leader cannot repair the log first
		c.net.set(false, bothDirections(old.nodeID, third.nodeID)...)
		var response raft.AppendEntriesResponse
		if err := third.transport.NetworkTransport.AppendEntries(old.self, old.target(), request, &response); err != nil || !response.Success {
			t.Fatalf("AppendEntries = %+v, %v; want success", response, err)
		}
		if !old.disk.Contains(replaced, next.Term()) {
			t.Errorf("the former leader acknowledged entry %d of term %d, but kept its own", replaced, next.Term())
		}
		c.healAll()
	})
}
