package logstore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// directory opens the same store several times, and keeps its End as a server does.
type directory struct {
	t    *testing.T
	path string
	end  End
}

func (d *directory) open() *Store {
	d.t.Helper()
	saveEnd := func(end End) error { d.end = end; return nil }
	store, err := Open(Config{Dir: d.path, Logger: zap.NewNop(), SegmentSize: 1 << 12, End: d.end, SaveEnd: saveEnd}, func(err error) { d.t.Error(err) })
	if err != nil {
		d.t.Fatal(err)
	}
	return store
}

// storeEntries stores entries of term 1. The last one is a configuration.
func storeEntries(store *Store, first, last uint64) error {
	var entries []*raft.Log
	for index := first; index < last; index++ {
		entries = append(entries, &raft.Log{Index: index, Term: 1})
	}
	return store.StoreLogs(append(entries, &raft.Log{Index: last, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{})}))
}

// writeSnapshot writes a snapshot whose configuration is at index 1.
func writeSnapshot(store *Store, index, term uint64) error {
	sink, err := store.Snapshots.Create(1, index, term, raft.Configuration{}, 1, nil)
	if err != nil {
		return err
	}
	return sink.Close()
}

// TestInterruptedInstallationIsFinished restarts a store that has a leader's snapshot, and still has the entries 1 to 10.
func TestInterruptedInstallationIsFinished(t *testing.T) {
	for name, row := range map[string]struct{ index, term, wantLast, wantConfiguration uint64 }{
		"the log is shorter":   {20, 2, 0, 1},
		"the log conflicts":    {5, 2, 0, 1},
		"the log continues it": {5, 1, 10, 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := &directory{t: t, path: t.TempDir()}
				store := dir.open()
				if err := errors.Join(storeEntries(store, 1, 10), writeSnapshot(store, row.index, row.term), store.Close()); err != nil {
					t.Fatal(err)
				}
				for range 2 {
					store = dir.open()
					last, _ := store.LastIndex()
					if configuration := store.Members.Latest().Index; last != row.wantLast || configuration != row.wantConfiguration {
						t.Errorf("last entry and configuration = %d and %d, want %d and %d", last, configuration, row.wantLast, row.wantConfiguration)
					}
					store.Close()
				}
			})
		})
	}
}

func TestConflictRightAfterSnapshotDropsItsConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := (&directory{t: t, path: t.TempDir()}).open()
		defer store.Close()
		if err := errors.Join(writeSnapshot(store, 5, 1), storeEntries(store, 6, 7), store.DeleteRange(6, 7)); err != nil {
			t.Fatal(err)
		}
		if index := store.Members.Latest().Index; index != 1 {
			t.Errorf("the latest configuration is at %d, want the snapshot's at 1", index)
		}
	})
}

func TestOvertakenSnapshotFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := (&directory{t: t, path: t.TempDir()}).open()
		defer store.Close()
		own, err := store.Snapshots.Create(1, 5, 1, raft.Configuration{}, 1, nil)
		if err := errors.Join(err, writeSnapshot(store, 20, 1)); err != nil {
			t.Fatal(err)
		}
		if err := own.Close(); !errors.Is(err, errOvertaken) {
			t.Errorf("finishing the older snapshot = %v, want errOvertaken", err)
		}
	})
}

func TestDownloadLeavesNoFile(t *testing.T) {
	dir := &directory{t: t, path: t.TempDir()}
	wantNoFile := func(when string) {
		t.Helper()
		if files, err := os.ReadDir(filepath.Join(dir.path, datadir.SnapshotsDir)); err != nil || len(files) > 0 {
			t.Errorf("%s, the snapshot directory has %v (error %v), want nothing", when, files, err)
		}
	}
	store := dir.open()
	if _, err := store.Download(strings.NewReader("half"), 8); err == nil {
		t.Error("a short download succeeded")
	}
	wantNoFile("after a short download")
	download, err := store.Download(strings.NewReader("whole"), 5)
	if err != nil {
		t.Fatal(err)
	}
	defer download.Close()
	store.Close()
	dir.open().Close()
	wantNoFile("after a restart")
}
