package logstore

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// TestFailedDirectoryCheckFailsSnapshot checks that a failure is reported when a snapshot cannot
// be started or finished because the directory check fails.
func TestFailedDirectoryCheckFailsSnapshot(t *testing.T) {
	var held error
	failed := 0
	store := &snapshots{
		SnapshotStore: raft.NewInmemSnapshotStore(), finished: func(raft.SnapshotMeta) error { return nil },
		failed: func(error) { failed++ }, checkDir: func() error { return held }, saveVote: func() error { return nil },
	}
	create := func() (raft.SnapshotSink, error) { return store.Create(1, 1, 1, raft.Configuration{}, 1, nil) }
	sink, err := create()
	if err != nil {
		t.Fatal(err)
	}
	held = syscall.EACCES
	if err := sink.Close(); !errors.Is(err, held) || failed != 1 {
		t.Errorf("Close returned %v, reported %d times", err, failed)
	}
	if _, err := create(); !errors.Is(err, held) || failed != 2 {
		t.Errorf("Create returned %v, reported %d times", err, failed)
	}
}

// fullStore behaves like raft's snapshot store on a full disk: Close and Cancel fail, and the
// partial files remain.
type fullStore struct {
	raft.SnapshotStore
	dir string
}

func (s *fullStore) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	dir := filepath.Join(s.dir, "1-2-3"+datadir.Unfinished)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return &fullSink{}, os.WriteFile(filepath.Join(dir, "state.bin"), make([]byte, 1000), 0o600)
}

type fullSink struct{ raft.SnapshotSink }

func (*fullSink) ID() string    { return "1-2-3" }
func (*fullSink) Close() error  { return syscall.ENOSPC }
func (*fullSink) Cancel() error { return syscall.ENOSPC }

// TestFailedSnapshotIsRemoved checks that a partial snapshot is removed after a failure or a
// crash, because it would use space that the log needs.
func TestFailedSnapshotIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		opened := func() *Store {
			d, err := Open(Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 12}, func(err error) { t.Error(err) })
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		d := opened()
		sink, err := d.Snapshots.Create(1, 1, 1, raft.Configuration{}, 1, nil)
		if err := errors.Join(err, sink.Close(), d.Close()); err != nil {
			t.Fatal(err)
		}
		kept := filepath.Join(dir, datadir.SnapshotsDir)
		left := func() (names []string) {
			entries, err := os.ReadDir(kept)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				names = append(names, e.Name())
			}
			return names
		}
		succeed := func() error { return nil }
		store := &snapshots{SnapshotStore: &fullStore{dir: kept}, dir: kept, failed: func(error) {}, checkDir: succeed, saveVote: succeed}
		for what, end := range map[string]func(raft.SnapshotSink) error{"closed": raft.SnapshotSink.Close, "canceled": raft.SnapshotSink.Cancel} {
			sink, err := store.Create(1, 1, 1, raft.Configuration{}, 1, nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := end(sink); !errors.Is(err, syscall.ENOSPC) {
				t.Error(err)
			}
			if names := left(); len(names) != 1 {
				t.Errorf("%s: %q", what, names)
			}
		}
		if _, err := (&fullStore{dir: kept}).Create(1, 1, 1, raft.Configuration{}, 1, nil); err != nil {
			t.Fatal(err)
		}
		if err := opened().Close(); err != nil {
			t.Fatal(err)
		}
		if names := left(); len(names) != 1 {
			t.Errorf("after a restart: %q", names)
		}
	})
}
