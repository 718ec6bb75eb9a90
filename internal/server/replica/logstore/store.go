// Package logstore implements raft's log, stable and snapshot stores in a data directory.
//
//	StoreLogs -> seal (a checksum per entry) -> raft-wal -> files (fdatasync)
//	GetLog    <- unseal                      <- raft-wal
//
// Open compares the files with the End that was last recorded, and rejects a log that lacks
// entries. StoreLogs returns once its entries are on the disk, except on a leader with other voters
// (see backgroundWrite). A new term is written with the next vote or entry (see votes). The first failed
// write stops the server, unless it belongs to a snapshot or a compaction (see failures).
// The package does not defend against a disk that acknowledges a sync and loses the data.
package logstore

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/fsync"
	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// Kept is how many snapshots are kept.
const Kept = 2

// Config configures a Store. Dir, Logger and SegmentSize are required.
type Config struct {
	Dir         string
	Logger      *zap.Logger
	SegmentSize int
	// SnapshotBytes and SnapshotEntries are how much is written between two snapshots.
	// TrailingEntries is how many entries are kept in the log after a snapshot.
	SnapshotBytes   int64
	SnapshotEntries uint64
	TrailingEntries uint64

	End     End             // how far the log must reach
	SaveEnd func(End) error // stores the End for the next start; may be nil
	// Held fails if the directory was removed or replaced. It is nil if no server is running.
	Held           func() error
	Synced         func(time.Duration) // called with the duration of each write; may be nil
	SnapshotFailed func(error)         // may be nil

	// WriteInBackground, if set, reports whether StoreLogs may return before commands are on disk.
	// The caller must then keep raft from committing them until WaitDurable has returned.
	WriteInBackground func() bool

	// VoteInBackground, if set, reports whether Set may return before a vote for a candidate is on
	// disk. The caller must then keep raft from winning the election until WaitVote has returned.
	VoteInBackground func(candidate string) bool

	// WrapLog and WrapVote let tests intercept the writes of entries, and of the term and vote.
	WrapLog  func(raft.LogStore) raft.LogStore
	WrapVote func(write func() error) error
}

// Store is raft's log store and stable store. It reports a failed write to the fail callback,
// because raft itself would only step down and be elected again.
type Store struct {
	raft.LogStore
	writeTimer
	failures
	votes      votes
	raftExited chan struct{}
	wal        closeSafeWAL
	meta       metaStore
	Snapshots  raft.SnapshotStore
	synced     func(time.Duration)
	Members    Configurations
	written    atomic.Int64 // approximate bytes since the last snapshot
	sizes      entrySizes
	ends       endTracker

	snapshot       atomic.Pointer[raft.SnapshotMeta] // the newest; its index is 0 if there is none
	download       atomic.Pointer[Download]          // the one in progress
	snapshotsDir   string
	snapshotFailed func(error)

	wrapVote          func(write func() error) error
	voteInBackground  func(candidate string) bool
	writeInBackground func() bool
	background        atomic.Pointer[backgroundWrite] // nil if every stored entry is on disk
}

// Open opens or creates the log. The caller must hold the directory lock. Errors:
// *datadir.CorruptError, file system errors.
func Open(cfg Config, fail func(error)) (*Store, error) {
	if cfg.Held == nil { // no server is running on the directory
		cfg.Held = func() error { return nil }
	}
	if cfg.WrapVote == nil {
		cfg.WrapVote = func(write func() error) error { return write() }
	}
	if cfg.SnapshotFailed == nil {
		cfg.SnapshotFailed = func(error) {}
	}
	if err := checkPermissions(cfg.Dir); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	snapshot, err := checkSnapshots(cfg.Dir)
	if err != nil {
		return nil, err
	}
	d := &Store{synced: cfg.Synced, writeInBackground: cfg.WriteInBackground, voteInBackground: cfg.VoteInBackground, wrapVote: cfg.WrapVote}
	d.opened, d.raftExited = time.Now(), make(chan struct{})
	d.sizes.limit = int(cfg.TrailingEntries)
	d.ends.save, d.ends.end, d.ends.snapshot = cfg.SaveEnd, cfg.End, snapshot.Index
	d.snapshotsDir, d.snapshotFailed = filepath.Join(cfg.Dir, datadir.SnapshotsDir), cfg.SnapshotFailed
	d.snapshot.Store(&snapshot)
	d.failures.fail, d.failures.logger, d.meta.failures = fail, cfg.Logger, &d.failures
	d.wal.walStore, err = openWAL(cfg, &d.meta, d.ends.setNewest)
	if err != nil {
		d.meta.Close()
		return nil, err
	}
	d.LogStore = &d.wal
	entries, err := d.check(cfg.Dir, snapshot.Index)
	if err != nil {
		d.wal.Close()
		return nil, err
	}
	if entries >= cfg.SnapshotEntries { // raft checks the count too rarely for a server that restarts often
		d.written.Store(max(d.written.Load(), cfg.SnapshotBytes))
	}
	if cfg.WrapLog != nil {
		d.LogStore = cfg.WrapLog(d.LogStore)
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(cfg.Dir, Kept, Quiet(cfg.Logger.Named("snapshot")))
	var list []*raft.SnapshotMeta
	if err == nil {
		skipSnapshotSyncs(files)
		list, err = files.List()
	}
	if err != nil {
		d.wal.Close()
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	datadir.Adopt(cfg.Dir, d.snapshotsDir)
	datadir.Adopt(cfg.Dir, filepath.Join(cfg.Dir, datadir.MetaFile))
	d.Snapshots = &snapshots{
		SnapshotStore: files, dir: d.snapshotsDir, finished: d.onSnapshot, failed: cfg.SnapshotFailed, checkDir: cfg.Held, saveVote: d.saveVote,
		warn: d.failures.warn,
	}
	for _, meta := range list {
		d.Members.Add(meta.ConfigurationIndex, meta.Configuration)
	}
	return d, nil
}

// checkPermissions verifies at startup that segment and snapshot files can be created later.
func checkPermissions(dir string) error {
	for _, in := range []string{dir, filepath.Join(dir, datadir.SnapshotsDir)} {
		file := filepath.Join(in, "made"+datadir.Unfinished)
		if err := os.WriteFile(file, nil, 0o600); err == nil {
			os.Remove(file)
		} else if !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	f, err := os.OpenFile(filepath.Join(dir, datadir.MetaFile), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// openWAL opens the log. If raft-wal panics on damaged files, it returns a CorruptError.
func openWAL(cfg Config, meta *metaStore, newest func(string, int64) error) (w *wal.WAL, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // the segment list is memory-mapped
	defer func() {
		if p := recover(); p != nil {
			err = &datadir.CorruptError{File: filepath.Join(cfg.Dir, datadir.MetaFile), Err: fmt.Errorf("%v", p)}
		}
	}()
	for _, name := range []string{datadir.MetaFile, NewestSegment(cfg.Dir)} {
		if err := dropCache(filepath.Join(cfg.Dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
		}
	}
	if err = checkMeta(cfg.Dir, cfg.End); err == nil {
		err = skipMetaSyncs(cfg.Dir)
	}
	if err == nil {
		err = finishRotation(cfg)
	}
	if err == nil {
		segments := filer{segment.NewFiler(cfg.Dir, files{fs.New(), newest, cfg.Held}), meta.failures}
		w, err = wal.Open(cfg.Dir, wal.WithLogger(Quiet(cfg.Logger.Named("wal"))), wal.WithSegmentSize(cfg.SegmentSize),
			wal.WithMetaStore(meta), wal.WithSegmentFiler(segments))
	}
	var corrupt *datadir.CorruptError
	switch {
	case err == nil:
		return w, nil
	case errors.As(err, &corrupt):
		return nil, corrupt
	case meta.failures.err() != nil:
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, err)
	case isWriteError(err):
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	return nil, &datadir.CorruptError{File: filepath.Join(cfg.Dir, NewestSegment(cfg.Dir)), Err: err}
}

// isWriteError reports whether the disk has refused a change, which says nothing about the files' content.
func isWriteError(err error) bool {
	if path, ok := errors.AsType[*os.PathError](err); ok && path.Op == "read" {
		return false
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno != syscall.ENOENT
	}
	// bbolt does not wrap the errors of growing its file.
	return strings.Contains(err.Error(), "file resize error") || strings.Contains(err.Error(), "file sync error")
}

// finishRotation completes a segment rotation that a crash interrupted after the segment was
// sealed but before the segment list was updated. raft-wal 0.4.2 opens such a log and then
// rejects every write with "segment is sealed". finishRotation does what raft-wal would have
// done next.
func finishRotation(cfg Config) (err error) {
	meta := &metadb.BoltMetaDB{}
	state, err := meta.Load(cfg.Dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, meta.Close()) }()
	if err := checkSegments(cfg.Dir, state, cfg.End); err != nil || len(state.Segments) == 0 {
		return err
	}
	tail := &state.Segments[len(state.Segments)-1]
	if !tail.SealTime.IsZero() {
		return nil
	}
	file, err := segment.NewFiler(cfg.Dir, fs.New()).RecoverTail(*tail)
	if errors.Is(err, os.ErrNotExist) {
		return nil // raft-wal will create the segment
	}
	if err != nil {
		return err
	}
	defer file.Close()
	sealed, index, err := file.Sealed()
	if err != nil || !sealed {
		return err
	}
	entries := file.LastIndex() + 1 - tail.BaseIndex
	if whole, err := indexIsComplete(filepath.Join(cfg.Dir, segment.FileName(*tail)), int64(index), int64(entries)); err != nil || !whole {
		return err
	}
	tail.SealTime, tail.MaxIndex, tail.IndexStart = tail.CreateTime, file.LastIndex(), index
	state.Segments = append(state.Segments, types.SegmentInfo{
		ID: state.NextSegmentID, BaseIndex: tail.MaxIndex + 1, MinIndex: tail.MaxIndex + 1,
		SizeLimit: uint32(cfg.SegmentSize), Codec: tail.Codec, CreateTime: tail.CreateTime,
	})
	state.NextSegmentID++
	return meta.CommitState(state)
}

// indexIsComplete reports whether the index that raft-wal found at offset in the last segment
// covers all committed entries. If not, the write that should have sealed the segment was cut
// short, for example by a full disk. raft-wal 0.4.2 trusts the index header alone, so
// indexIsComplete then erases that header.
func indexIsComplete(file string, offset, entries int64) (whole bool, err error) {
	const header, each, commit = 8, 4, 3
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var length [4]byte
	if _, err := f.ReadAt(length[:], offset-header+4); err != nil {
		return false, err
	}
	if int64(binary.LittleEndian.Uint32(length[:])) == entries*each {
		var next [1]byte // frames begin at multiples of eight
		if _, err := f.ReadAt(next[:], offset+(entries*each+7)/8*8); err == nil && next[0] == commit {
			return true, nil
		}
	}
	if _, err := f.WriteAt(make([]byte, header), offset-header); err != nil {
		return false, err
	}
	return false, fsync.File(f)
}

// RaftExited returns a channel that is closed when raft's goroutine exits because a vote could not be
// written. The failure has been reported by then, and another write may have reported one long before.
func (d *Store) RaftExited() <-chan struct{} { return d.raftExited }

// Written returns roughly how many bytes were written since the last snapshot. Snapshotted
// subtracts the bytes that a new snapshot covers.
func (d *Store) Written() int64          { return d.written.Load() }
func (d *Store) Snapshotted(bytes int64) { d.written.Add(-bytes) }

// Within returns how many of the most recent entries fit in the given number of bytes, but at
// least one.
func (d *Store) Within(bytes int64) int { return d.sizes.countWithin(bytes) }

// Close waits for the background writes, and closes the files.
func (d *Store) Close() error {
	d.flush() // the write has reported its own failure
	d.votes.background.Wait()
	d.ends.raise(0)
	return d.wal.Close()
}

// write returns once the entries are on disk.
func (d *Store) write(logs []*raft.Log) error {
	if err := d.failures.err(); err != nil {
		return err
	}
	sealed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		sealed[i] = seal(l, uint64(i))
		d.written.Add(int64(len(sealed[i].Data)))
	}
	took, err := d.timeWrite(logWrite, func() error { return d.LogStore.StoreLogs(sealed) })
	if d.synced != nil {
		d.synced(took)
	}
	if err != nil {
		d.reportFailure("write the log", err)
		return err
	}
	d.ends.written.Store(logs[len(logs)-1].Index)
	d.Members.record(logs)
	d.sizes.record(sealed)
	return nil
}

// StoreLog implements raft.LogStore.
func (d *Store) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// GetLog implements raft.LogStore.
func (d *Store) GetLog(index uint64, l *raft.Log) error {
	if entry := d.unwritten(index); entry != nil {
		*l = *entry
		return nil
	}
	err := d.read(index, l)
	isDeleted := errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, os.ErrClosed) // a compaction may close the file during the read
	if !isDeleted && !errors.Is(err, wal.ErrClosed) {
		d.failures.warn("read the log", err)
	}
	return err
}

// read returns a verified entry from the disk.
func (d *Store) read(index uint64, l *raft.Log) error {
	if err := d.LogStore.GetLog(index, l); err != nil {
		return err
	}
	opened, _, err := unseal(l.Data)
	if err == nil && (opened.Index != index || opened.Index != l.Index || opened.Term != l.Term || opened.Type != l.Type) {
		err = ErrChecksum
	}
	if err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	l.Data = opened.Data
	return nil
}

// DeleteRange implements raft.LogStore. It deletes a prefix that a snapshot covers, a suffix that
// another leader's entries replace, or the whole log when a leader's snapshot replaces it.
func (d *Store) DeleteRange(first, last uint64) error {
	if err := cmp.Or(d.WaitDurable(last, nil), d.failures.err()); err != nil {
		return err
	}
	if err := d.saveVote(); err != nil {
		return err
	}
	end, err := d.LogStore.LastIndex()
	if err != nil {
		return err
	}
	if last < end {
		return d.compact(first, last)
	}
	if err = d.ends.lower(first - 1); err == nil {
		err = d.LogStore.DeleteRange(first, last)
	}
	if err != nil {
		return d.reportFailure("truncate the log", err)
	}
	if snapshot := d.snapshot.Load(); first <= snapshot.Index {
		first = snapshot.ConfigurationIndex + 1 // a later one in the log was never committed
	}
	d.Members.truncate(first)
	return nil
}

// compact deletes a prefix of the log. That adds no segment, so a failure leaves the log usable, and the next snapshot repeats it.
func (d *Store) compact(first, last uint64) error {
	err := d.LogStore.DeleteRange(first, last)
	if err != nil {
		d.snapshotFailed(fmt.Errorf("cannot compact the log: %w", datadir.Cause(err)))
	}
	return err
}

// IsMonotonic implements raft.MonotonicLogStore. As in raft-wal, indexes have no gaps.
func (d *Store) IsMonotonic() bool { return true }

// check verifies the whole log before raft reads it, because raft would panic on damage. It also
// scans past the log's end for data that a torn write could not have left. It counts the bytes
// written since the snapshot, and returns the number of entries since then.
func (d *Store) check(dir string, snapshot uint64) (entries uint64, err error) {
	first, firstErr := d.wal.FirstIndex()
	last, lastErr := d.wal.LastIndex()
	if err := cmp.Or(firstErr, lastErr, d.loadVote()); err != nil {
		return 0, &datadir.CorruptError{File: filepath.Join(dir, datadir.MetaFile), Err: err}
	}
	var l raft.Log
	for i := first; i <= last && last > 0; i++ {
		if err := d.read(i, &l); err != nil {
			return 0, &datadir.CorruptError{File: segmentOf(dir, i), Err: err}
		}
		d.Members.record([]*raft.Log{&l})
		d.sizes.record([]*raft.Log{&l})
		if i > snapshot {
			entries++
			d.written.Add(int64(len(l.Data)))
		}
	}
	if err := cmp.Or(checkTail(filepath.Join(dir, NewestSegment(dir)), last), checkGaps(dir, first, last, snapshot, d.ends.end)); err != nil {
		return 0, err
	}
	d.ends.written.Store(last)                // they were synced when the log was opened
	if d.IsReplaced() && d.ends.save != nil { // otherwise the stored End would demand the deleted entries
		return 0, d.DeleteRange(first, last)
	}
	return entries, nil
}

// Segments lists the log's files in order of their first entry.
func Segments(dir string) []string {
	list, _ := filepath.Glob(filepath.Join(dir, "*.wal"))
	for i, file := range list {
		list[i] = filepath.Base(file)
	}
	sort.Strings(list) // names begin with the first index, padded with zeros
	return list
}

// NewestSegment returns the name of the file that the log is currently written to.
func NewestSegment(dir string) string {
	list := Segments(dir)
	if len(list) == 0 {
		return datadir.MetaFile
	}
	// A truncation adds a segment with a lower first index, and may fail to delete the ones after it.
	return slices.MaxFunc(list, func(a, b string) int { return cmp.Compare(segmentID(a), segmentID(b)) })
}

// segmentID returns the number that raft-wal gave a segment, in the order of creation, or -1 for another name.
func segmentID(name string) int64 {
	var base, id uint64
	if _, err := fmt.Sscanf(name, "%020d-%016x.wal", &base, &id); err != nil {
		return -1
	}
	return int64(id)
}

func segmentOf(dir string, index uint64) string {
	found := ""
	for _, file := range Segments(dir) {
		var base uint64
		if _, err := fmt.Sscanf(file, "%020d-", &base); err == nil && base <= index {
			found = file
		}
	}
	return filepath.Join(dir, found)
}

// Quiet forwards a library's log output to this server's log at debug level. The library's warnings
// and errors are internal details; this package reports the ones that matter.
func Quiet(logger *zap.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: logWriter{logger}, DisableTime: true})
}

type logWriter struct{ logger *zap.Logger }

// Write implements io.Writer. Each call is one line.
func (w logWriter) Write(p []byte) (int, error) {
	_, text, _ := strings.Cut(strings.TrimSpace(string(p)), "]")
	w.logger.Debug(strings.TrimLeft(text, " :"))
	return len(p), nil
}

// entrySizes tracks the approximate sizes of the most recent log entries.
type entrySizes struct {
	mu    sync.Mutex
	limit int
	list  []int // covers at least the last limit entries
}

func (s *entrySizes) record(logs []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range logs {
		s.list = append(s.list, len(l.Data))
	}
	if len(s.list) > 2*s.limit {
		s.list = append(s.list[:0], s.list[len(s.list)-s.limit:]...)
	}
}

// countWithin implements Store.Within.
func (s *entrySizes) countWithin(bytes int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < s.limit && n < len(s.list) {
		if bytes -= int64(s.list[len(s.list)-1-n]); bytes < 0 {
			return max(n, 1)
		}
		n++
	}
	return s.limit // all known entries fit
}
