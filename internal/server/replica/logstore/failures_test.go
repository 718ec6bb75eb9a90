package logstore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// faultyDirectory opens a store whose End cannot be saved while saveErr is set, and records what the store reports.
type faultyDirectory struct {
	Config
	saveErr  error
	stopped  error
	warnings *observer.ObservedLogs
}

func newFaultyDirectory(t *testing.T) *faultyDirectory {
	core, warnings := observer.New(zap.WarnLevel)
	d := &faultyDirectory{Config: Config{Dir: t.TempDir(), Logger: zap.New(core), SegmentSize: 1 << 12}, warnings: warnings}
	d.SaveEnd = func(end End) error {
		if d.saveErr == nil {
			d.End = end
		}
		return d.saveErr
	}
	return d
}

func (d *faultyDirectory) tryOpen() (*Store, error) {
	return Open(d.Config, func(err error) { d.stopped = errors.Join(d.stopped, err) })
}

// open opens the store, and checks the log's last index.
func (d *faultyDirectory) open(t *testing.T, wantLast uint64) *Store {
	t.Helper()
	store, err := d.tryOpen()
	must(t, err)
	t.Cleanup(func() { store.Close() })
	if last, _ := store.LastIndex(); last != wantLast {
		t.Fatalf("the log ends at %d, want %d", last, wantLast)
	}
	return store
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// fillingEntry returns an entry that completes a segment.
func fillingEntry(index uint64) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Data: make([]byte, 1<<12)}
}

// abandonSegment lets raft-wal alone fail to add a segment during change, and then compact, as earlier builds did.
// The log then has the entries 4 to 10 and what change adds. It returns the unlisted file.
func (d *faultyDirectory) abandonSegment(t *testing.T, change func(*wal.WAL)) string {
	store := d.open(t, 0)
	must(t, storeEntries(store, 1, 10), writeSnapshot(store, 5, 1), store.Close())
	record := func(name string, _ int64) error {
		if name != d.End.Segment {
			return syscall.ENOSPC
		}
		return nil
	}
	log, err := wal.Open(d.Dir, wal.WithLogger(Quiet(zap.NewNop())), wal.WithSegmentSize(d.SegmentSize),
		wal.WithSegmentFiler(segment.NewFiler(d.Dir, files{fs.New(), record, func() error { return nil }})))
	must(t, err)
	change(log)
	synctest.Wait()
	must(t, log.DeleteRange(1, 3), log.Close())
	if NewestSegment(d.Dir) == d.End.Segment {
		t.Fatal("no segment was added")
	}
	return filepath.Join(d.Dir, NewestSegment(d.Dir))
}

func rotate(log *wal.WAL) { log.StoreLog(seal(fillingEntry(11), 0)) }

func TestAbandonedSegmentIsRemoved(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*wal.WAL)
		size   int64 // of the abandoned file
		last   uint64
	}{
		"rotation without space":     {rotate, 0, 11},
		"rotation with some space":   {rotate, 1000, 11},
		"rotation with enough space": {rotate, 1 << 12, 11},
		"truncation":                 {func(log *wal.WAL) { log.DeleteRange(8, 10) }, 0, 10},
		"deletion of the whole log":  {func(log *wal.WAL) { log.DeleteRange(1, 10) }, 0, 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newFaultyDirectory(t)
				must(t, os.Truncate(d.abandonSegment(t, row.change), row.size))
				store := d.open(t, row.last)
				must(t, store.StoreLog(&raft.Log{Index: row.last + 1, Term: 1}), store.Close())
				if NewestSegment(d.Dir) != d.End.Segment || d.End.Size != int64(d.SegmentSize) {
					t.Errorf("the files are %v and the End is %+v, want it to record the newest at its full size", Segments(d.Dir), d.End)
				}
				if first, _ := d.open(t, row.last+1).FirstIndex(); first != 4 {
					t.Errorf("the log begins at %d, want 4", first)
				}
			})
		})
	}
}

func TestUnlistedSegmentThatMayHaveHadEntriesIsRejected(t *testing.T) {
	for name, damage := range map[string]func(d *faultyDirectory, file string) error{
		"it has data":    func(_ *faultyDirectory, file string) error { return os.WriteFile(file, []byte{0, 0, 1}, 0o600) },
		"it is recorded": func(d *faultyDirectory, file string) error { d.End.Segment = filepath.Base(file); return nil },
		"it is not the next one": func(_ *faultyDirectory, file string) error {
			return os.Rename(file, strings.Replace(file, "1.wal", "2.wal", 1))
		},
		"the previous one is missing":   func(d *faultyDirectory, _ string) error { return os.Remove(filepath.Join(d.Dir, d.End.Segment)) },
		"the previous one is truncated": func(d *faultyDirectory, _ string) error { return os.Truncate(filepath.Join(d.Dir, d.End.Segment), 100) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newFaultyDirectory(t)
				must(t, damage(d, d.abandonSegment(t, rotate)))
				before := len(Segments(d.Dir))
				store, err := d.tryOpen()
				if err == nil {
					store.Close()
				}
				if !errors.As(err, new(*datadir.CorruptError)) || len(Segments(d.Dir)) != before {
					t.Errorf("Open = %v and left %v, want a CorruptError and %d files", err, Segments(d.Dir), before)
				}
			})
		})
	}
}

// TestFailedRotationKeepsTheSegmentList compacts below the store, as a compaction does that is already waiting for the rotation.
func TestFailedRotationKeepsTheSegmentList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newFaultyDirectory(t)
		store := d.open(t, 0)
		must(t, storeEntries(store, 1, 10))
		d.saveErr = syscall.ENOSPC
		must(t, store.StoreLog(fillingEntry(11)))
		if err := store.wal.DeleteRange(1, 3); !errors.Is(err, syscall.ENOSPC) || !errors.Is(d.stopped, syscall.ENOSPC) {
			t.Errorf("the compaction returned %v and the store reported %v, want ENOSPC for both", err, d.stopped)
		}
	})
}

func TestFailedTruncationStopsTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newFaultyDirectory(t)
		store := d.open(t, 0)
		must(t, storeEntries(store, 1, 10), writeSnapshot(store, 5, 1))
		d.saveErr = syscall.ENOSPC
		if err := store.DeleteRange(8, 10); err == nil || !errors.Is(d.stopped, syscall.ENOSPC) {
			t.Errorf("DeleteRange returned %v and the store reported %v, want ENOSPC for both", err, d.stopped)
		}
		d.saveErr = nil
		if store.DeleteRange(8, 10) == nil || storeEntries(store, 11, 12) == nil || d.End.Index != 10 {
			t.Error("the log was changed after the failure")
		}
		must(t, store.Close())
		must(t, d.open(t, 10).DeleteRange(8, 10))
	})
}

type undeletableLog struct{ raft.LogStore }

func (undeletableLog) DeleteRange(_, _ uint64) error { return syscall.ENOSPC }

func TestFailedCompactionIsReported(t *testing.T) {
	var reported error
	d := newFaultyDirectory(t)
	d.SnapshotFailed = func(err error) { reported = err }
	d.WrapLog = func(log raft.LogStore) raft.LogStore { return undeletableLog{log} }
	store := d.open(t, 0)
	must(t, storeEntries(store, 1, 10))
	if err := store.DeleteRange(1, 3); err == nil || !errors.Is(reported, syscall.ENOSPC) {
		t.Errorf("DeleteRange returned %v and reported %v, want ENOSPC for both", err, reported)
	}
	must(t, storeEntries(store, 11, 12), d.stopped)
}

// TestEndIsSavedAfterFailedSave covers a save that fails after it has replaced the file.
func TestEndIsSavedAfterFailedSave(t *testing.T) {
	var stored End
	ends := endTracker{save: func(end End) error { stored = end; return syscall.ENOSPC }}
	ends.written.Store(10)
	ends.raise(0)
	if ends.lower(7); stored.Index > 7 {
		t.Errorf("the stored End demands entry %d, want at most 7", stored.Index)
	}
}

// TestUndeletableSegmentIsNotTheNewest covers a truncated segment that remains, whose entries lie beyond the log's end.
func TestUndeletableSegmentIsNotTheNewest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newFaultyDirectory(t)
		store := d.open(t, 0)
		must(t, storeEntries(store, 1, 10), store.StoreLog(fillingEntry(11)), storeEntries(store, 12, 13), store.Close())
		d.Held = func() error { // fails once the truncation has added its segment
			if len(Segments(d.Dir)) > 2 {
				return syscall.EIO
			}
			return nil
		}
		store = d.open(t, 13)
		must(t, store.DeleteRange(8, 13), store.Close())
		if n := d.warnings.Len(); n != 1 {
			t.Errorf("%d warnings, want 1", n)
		}
		d.open(t, 7)
	})
}

func TestFailedReadsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newFaultyDirectory(t)
		store := d.open(t, 0)
		must(t, storeEntries(store, 1, 10), writeSnapshot(store, 5, 1))
		wantWarnings := func(want int, after string) {
			t.Helper()
			if got := len(d.warnings.TakeAll()); got != want {
				t.Errorf("%d warnings after %s, want %d", got, after, want)
			}
		}
		store.Contains(11, 1)
		store.Snapshots.Open("replaced")
		wantWarnings(0, "reads of what does not exist")

		must(t, os.Truncate(filepath.Join(d.Dir, d.End.Segment), 0))
		store.Contains(1, 1)
		store.Contains(2, 1)
		wantWarnings(1, "two failed reads of the log")

		time.Sleep(time.Minute)
		list, err := store.Snapshots.List()
		must(t, err, os.WriteFile(filepath.Join(store.snapshotsDir, list[0].ID, "state.bin"), []byte("x"), 0o600))
		store.Snapshots.Open(list[0].ID)
		wantWarnings(1, "a failed read of a snapshot")
		must(t, d.stopped)
	})
}
