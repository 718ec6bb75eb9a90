package logstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// End records how much of the log is known to be on disk. It is stored in identity.json, because
// the log files alone are ambiguous: a lost newest segment looks like one that was never created
// because of a crash, and a truncated segment looks like one with a torn last write.
type End struct {
	Segment string `json:"segment,omitempty"` // the newest segment; recorded before any entry is written to it
	Size    int64  `json:"size,omitempty"`    // that file's size, including preallocated space
	Index   uint64 `json:"index,omitempty"`   // an index that the log or a snapshot has reached
}

// endTracker keeps the stored End up to date. The End must be saved before the log's tail is
// truncated or a new segment is used, but may lag behind appends.
type endTracker struct {
	save    func(End) error // nil if the End is not stored
	written atomic.Uint64   // the last synced entry; atomic so that writes never wait for mu

	mu       sync.Mutex
	end      End    // as stored on disk
	inDoubt  bool   // the last save failed, so the disk has either its End or end
	snapshot uint64 // the last entry in a snapshot
}

func (k *endTracker) update(how func(*End)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	next := k.end
	how(&next)
	isStored := next == k.end && !k.inDoubt
	if k.save == nil || isStored {
		return nil
	}
	err := k.save(next)
	if k.inDoubt = err != nil; !k.inDoubt {
		k.end = next
	}
	return err
}

// raise records how far the log has grown. A failure only weakens the check at the next start.
func (k *endTracker) raise(snapshot uint64) error {
	return k.update(func(end *End) {
		k.snapshot = max(k.snapshot, snapshot)
		end.Index = max(end.Index, k.written.Load(), k.snapshot)
	})
}

// lower must be called before the entries after last are deleted.
func (k *endTracker) lower(last uint64) error {
	return k.update(func(end *End) {
		k.written.Store(min(k.written.Load(), last))
		end.Index = min(end.Index, max(last, k.snapshot))
	})
}

// setNewest records the newest segment.
func (k *endTracker) setNewest(file string, size int64) error {
	return k.update(func(end *End) { end.Segment, end.Size, end.Index = file, size, max(end.Index, k.written.Load()) })
}

// checkMeta rejects a segment list that is missing or truncated. bbolt would recreate it, or
// read past the end of the file and crash the process.
func checkMeta(dir string, kept End) error {
	file := filepath.Join(dir, datadir.MetaFile)
	info, err := os.Stat(file)
	switch {
	case errors.Is(err, os.ErrNotExist) && kept.Segment == "" && len(Segments(dir)) == 0:
		return nil // a first start
	case err != nil:
		return &datadir.CorruptError{File: file, Err: datadir.Cause(err)}
	case info.Size() == 0:
		return &datadir.CorruptError{File: file, Err: errEmpty}
	}
	db, err := bbolt.Open(file, 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return &datadir.CorruptError{File: file, Err: err}
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		if info.Size() < tx.Size() {
			return &datadir.CorruptError{File: file, Err: truncatedError(info.Size(), tx.Size())}
		}
		return nil
	})
}

var errEmpty = errors.New("it is empty")

func truncatedError(size, least int64) error {
	if size == 0 {
		return errEmpty
	}
	return fmt.Errorf("it is truncated: it has %d bytes of %d", size, least)
}

// checkSegments compares the log files with the segment list and the stored End. It must run
// before raft-wal opens the log, because raft-wal deletes unlisted files and recreates a missing
// newest segment.
func checkSegments(dir string, state types.PersistentState, kept End) error {
	for _, name := range append(Segments(dir), kept.Segment) {
		if id := segmentID(name); id >= int64(state.NextSegmentID) && !isAbandoned(dir, name, state, kept) { // a segment is listed before it is created
			return &datadir.CorruptError{File: filepath.Join(dir, datadir.MetaFile), Err: fmt.Errorf("it is older than %s", name)}
		}
	}
	for _, s := range state.Segments {
		name, least := segment.FileName(s), int64(0)
		if !s.SealTime.IsZero() {
			least = int64(s.IndexStart) + 1 // the index is written last
		}
		if name == kept.Segment {
			least = max(least, kept.Size)
		}
		file := filepath.Join(dir, name)
		info, err := os.Stat(file)
		switch {
		case errors.Is(err, os.ErrNotExist) && least == 0: // raft-wal will create it
		case err != nil:
			return &datadir.CorruptError{File: file, Err: datadir.Cause(err)}
		case info.Size() < least:
			return &datadir.CorruptError{File: file, Err: truncatedError(info.Size(), least)}
		case s.SealTime.IsZero() && info.Size() < int64(s.SizeLimit): // the process died while creating it
			if err := os.Truncate(file, int64(s.SizeLimit)); err != nil {
				return err
			}
		}
	}
	return removeAbandoned(dir, state, kept)
}

// isAbandoned reports whether an unlisted segment is left from a failed attempt to add it, after which an earlier build
// wrote the previous list back. Such a file has the next ID, was never recorded in the End, and contains only zeros.
func isAbandoned(dir, name string, state types.PersistentState, kept End) bool {
	if segmentID(name) != int64(state.NextSegmentID) || name == kept.Segment || len(state.Segments) == 0 {
		return false
	}
	content, err := os.ReadFile(filepath.Join(dir, name))
	return err == nil && len(bytes.TrimLeft(content, "\x00")) == 0
}

// removeAbandoned removes the files that isAbandoned accepts, before their ID is used again.
func removeAbandoned(dir string, state types.PersistentState, kept End) error {
	for _, name := range Segments(dir) {
		if isAbandoned(dir, name, state, kept) {
			if err := fs.New().Delete(dir, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkGaps rejects a log that is missing entries at its end, or between the snapshot and its
// start. first and last are the log's indexes, or 0 if it is empty.
func checkGaps(dir string, first, last, snapshot uint64, kept End) error {
	switch {
	case first > snapshot+1:
		return &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir), Err: fmt.Errorf("entries %d to %d are missing", snapshot+1, first-1)}
	case max(last, snapshot) < kept.Index:
		return &datadir.CorruptError{File: filepath.Join(dir, NewestSegment(dir)), Err: fmt.Errorf("entries from %d on are missing", max(last, snapshot)+1)}
	}
	return nil
}
