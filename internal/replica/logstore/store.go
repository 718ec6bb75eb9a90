// Package logstore implements raft's log, stable and snapshot stores in a data directory.
//
//	StoreLogs -> seal (a checksum per entry) -> raft-wal -> files (fdatasync)
//	GetLog    <- unseal                      <- raft-wal
//
// Open compares the files with the End that was last recorded, and refuses a log that lacks
// entries. StoreLogs returns once its entries are on the disk, and the first failed write stops
// the server. The package does not defend against a disk that acknowledges a sync and loses the data.
package logstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/lease/machine"
)

// Kept is how many snapshots are kept.
const Kept = 2

// Config configures a store. Dir, Logger and SegmentSize are
// required.
type Config struct {
	Dir         string
	Logger      *zap.Logger
	SegmentSize int
	// SnapshotBytes and SnapshotEntries are how much is written between two snapshots, and
	// TrailingEntries how many entries stay behind one.
	SnapshotBytes   int64
	SnapshotEntries uint64
	TrailingEntries uint64

	End     End             // what the log must have
	SaveEnd func(End) error // keeps it for the next start; nil: nobody does
	// Held fails once the directory is another one; nil: no server has it.
	Held           func() error
	Synced         func(time.Duration) // told how long each write took; may be nil
	SnapshotFailed func(error)         // may be nil

	// WrapLog and WrapStable are put in front of the files by tests.
	WrapLog    func(raft.LogStore) raft.LogStore
	WrapStable func(raft.StableStore) raft.StableStore
}

// Store is raft's log store and stable store. It reports the first failed write
// to fail. Raft itself would only step down and be elected again.
type Store struct {
	raft.LogStore
	raft.StableStore             // of the term and the vote
	over             atomic.Bool // raft's goroutine has ended, because one of them could not be written
	wal              *wal.WAL
	Snapshots        raft.SnapshotStore
	fail             func(error)
	synced           func(time.Duration)
	lastError        atomic.Pointer[string] // the last one that raft-wal only logged
	Members          Configurations
	written          atomic.Int64 // bytes since the last snapshot, about
	opened           time.Time
	since            atomic.Int64 // when the current write to the log began, after opened; 0 for none
	tried            atomic.Int64 // the same of Try
	trying           sync.Mutex
	wrote            atomic.Int64 // when the last of them that did not fail ended
	sizes            sizes
	keeper           keeper
}

// Writing returns how long the current write has taken so far; 0 for none.
func (d *Store) Writing() (longest time.Duration) {
	for _, since := range []int64{d.since.Load(), d.tried.Load()} {
		if since != 0 {
			longest = max(longest, d.open()-time.Duration(since))
		}
	}
	return longest
}

// open returns how long the disk has been open, on the monotonic clock.
func (d *Store) open() time.Duration { return max(time.Since(d.opened), 1) }

// Quiet returns how long nothing has been written; 0 while something is.
func (d *Store) Quiet() time.Duration {
	if d.Writing() > 0 {
		return 0
	}
	return d.open() - time.Duration(d.wrote.Load())
}

// Try makes a write that is none of the log's, one at a time.
func (d *Store) Try(write func() error) error {
	d.trying.Lock()
	defer d.trying.Unlock()
	d.tried.Store(int64(d.open()))
	defer d.tried.Store(0)
	if err := write(); err != nil {
		return err
	}
	d.wrote.Store(int64(d.open()))
	return nil
}

// Open opens or makes the log in a directory that the caller has locked. Errors:
// *datadir.CorruptError, errors of the file system.
func Open(cfg Config, fail func(error)) (*Store, error) {
	if cfg.Held == nil { // no server has the directory
		cfg.Held = func() error { return nil }
	}
	if err := checkRights(cfg.Dir); err != nil {
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	snapshot, err := checkSnapshots(cfg.Dir)
	if err != nil {
		return nil, err
	}
	d := &Store{fail: fail, synced: cfg.Synced, opened: time.Now()}
	d.sizes.most = int(cfg.TrailingEntries)
	d.keeper.save, d.keeper.end, d.keeper.snapshot = cfg.SaveEnd, cfg.End, snapshot
	logger := quiet(cfg.Logger.Named("wal"), &d.lastError)
	d.wal, err = openWAL(cfg, d.keeper.newest, logger)
	if err != nil {
		return nil, err
	}
	d.LogStore, d.StableStore = d.wal, d.wal
	entries, err := d.check(cfg.Dir, snapshot)
	if err != nil {
		d.wal.Close()
		return nil, err
	}
	if entries >= cfg.SnapshotEntries { // raft looks at their number too seldom for a server that starts often
		d.written.Store(max(d.written.Load(), cfg.SnapshotBytes))
	}
	if cfg.WrapLog != nil {
		d.LogStore = cfg.WrapLog(d.wal)
	}
	if cfg.WrapStable != nil {
		d.StableStore = cfg.WrapStable(d.wal)
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(cfg.Dir, Kept, quiet(cfg.Logger.Named("snapshot"), nil))
	var list []*raft.SnapshotMeta
	if err == nil {
		list, err = files.List()
	}
	if err != nil {
		d.wal.Close()
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	datadir.Adopt(cfg.Dir, filepath.Join(cfg.Dir, datadir.SnapshotsDir))
	datadir.Adopt(cfg.Dir, filepath.Join(cfg.Dir, datadir.MetaFile))
	d.Snapshots = &snapshots{SnapshotStore: files, dir: filepath.Join(cfg.Dir, datadir.SnapshotsDir), members: &d.Members, finished: d.keeper.raise, failed: cfg.SnapshotFailed, held: cfg.Held}
	for _, meta := range list {
		d.Members.Add(meta.ConfigurationIndex, meta.Configuration)
	}
	return d, nil
}

// checkRights tries what the log does only later: it makes files for segments and
// snapshots.
func checkRights(dir string) error {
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

// openWAL opens the log; a panic of the library on damaged files is reported as
// damage.
func openWAL(cfg Config, newest func(string, int64) error, logger hclog.Logger) (w *wal.WAL, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // the list of segments is mapped into memory
	defer func() {
		if p := recover(); p != nil {
			err = &datadir.CorruptError{File: filepath.Join(cfg.Dir, datadir.MetaFile), Err: fmt.Errorf("%v", p)}
		}
	}()
	for _, name := range []string{datadir.MetaFile, NewestSegment(cfg.Dir)} {
		if err := uncache(filepath.Join(cfg.Dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
		}
	}
	if err = checkMeta(cfg.Dir, cfg.End); err == nil {
		err = finishRotation(cfg)
	}
	if err == nil {
		w, err = wal.Open(cfg.Dir, wal.WithLogger(logger), wal.WithSegmentSize(cfg.SegmentSize),
			wal.WithSegmentFiler(segment.NewFiler(cfg.Dir, files{fs.New(), newest, cfg.Held})))
	}
	var corrupt *datadir.CorruptError
	switch {
	case err == nil:
		return w, nil
	case errors.As(err, &corrupt):
		return nil, corrupt
	case errors.Is(err, os.ErrPermission) || strings.Contains(err.Error(), "no space left"):
		return nil, fmt.Errorf("data directory %s: %w", cfg.Dir, datadir.CannotWrite(cfg.Dir, err))
	}
	return nil, &datadir.CorruptError{File: filepath.Join(cfg.Dir, NewestSegment(cfg.Dir)), Err: err}
}

// finishRotation completes the change from one segment to the next when the
// process ended in the middle of it: after the write that sealed the segment,
// and before the list of segments showed it. raft-wal 0.4.2 opens such a log
// and then refuses every write, for ever ("segment is sealed"). finishRotation
// does what raft-wal would have done next.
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
		return nil // raft-wal makes the segment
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
	if whole, err := indexIsWhole(filepath.Join(cfg.Dir, segment.FileName(*tail)), int64(index), int64(entries)); err != nil || !whole {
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

// indexIsWhole reports whether the index that raft-wal has found in the last
// segment, with its first entry at offset, has as many entries as were
// committed. If not, the write that was to seal the segment was cut short, for
// example by a full disk. raft-wal 0.4.2 trusts the index's header alone, so
// indexIsWhole erases that header.
func indexIsWhole(file string, offset, entries int64) (whole bool, err error) {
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
	return false, f.Sync()
}

// Stable is the stable store itself: it returns its errors, where Set and SetUint64 end the
// goroutine that calls them.
func (d *Store) Stable() raft.StableStore { return d.wal }

// Over reports whether raft's goroutine has ended, because it could not write.
func (d *Store) Over() bool { return d.over.Load() }

// Written is about how many bytes were written since the last snapshot; Snapshotted takes
// off what was written before one.
func (d *Store) Written() int64          { return d.written.Load() }
func (d *Store) Snapshotted(bytes int64) { d.written.Add(-bytes) }

// Within returns how many of the last entries take no more than bytes together; at least
// one.
func (d *Store) Within(bytes int64) int { return d.sizes.within(bytes) }

// Close closes the files.
func (d *Store) Close() error {
	d.keeper.raise(0)
	return d.wal.Close()
}

// StoreLogs implements raft.LogStore. It returns once the entries are on disk.
func (d *Store) StoreLogs(logs []*raft.Log) error {
	sealed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		sealed[i] = seal(l, uint64(i))
		d.written.Add(int64(len(sealed[i].Data)))
	}
	began := d.open()
	d.since.Store(int64(began))
	err := d.LogStore.StoreLogs(sealed)
	ended := d.open()
	if err == nil {
		d.wrote.Store(int64(ended))
	}
	d.since.Store(0)
	if d.synced != nil {
		d.synced(ended - began)
	}
	if err != nil {
		d.failed("write the log", err)
		return err
	}
	d.keeper.written.Store(logs[len(logs)-1].Index)
	d.Members.stored(logs)
	d.sizes.stored(sealed)
	return nil
}

// StoreLog implements raft.LogStore.
func (d *Store) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// GetLog implements raft.LogStore.
func (d *Store) GetLog(index uint64, l *raft.Log) error {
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

// DeleteRange implements raft.LogStore: it deletes the beginning of the log,
// behind a snapshot, or an end that another leader's entries replace.
func (d *Store) DeleteRange(first, last uint64) error {
	begin, err := d.LogStore.FirstIndex()
	var end uint64
	if err == nil {
		end, err = d.LogStore.LastIndex()
	}
	if err == nil && last >= end {
		err = d.keeper.lower(first - 1)
	}
	if err == nil {
		err = d.LogStore.DeleteRange(first, last)
	}
	if err == nil && first > begin {
		d.Members.cut(first)
	}
	return err
}

// IsMonotonic implements raft.MonotonicLogStore, like raft-wal: indexes have no
// gaps.
func (d *Store) IsMonotonic() bool { return true }

func (d *Store) failed(what string, err error) {
	if reason := d.lastError.Swap(nil); reason != nil && !strings.Contains(*reason, err.Error()) {
		err = fmt.Errorf("%w (%s)", err, *reason)
	}
	d.fail(fmt.Errorf("cannot %s: %w", what, err))
}

// Set implements raft.StableStore. Raft panics when its term or vote cannot be
// written; instead, its goroutine ends here, and the node with it. Only raft may
// call it and SetUint64.
func (d *Store) Set(key, value []byte) error {
	if err := d.StableStore.Set(key, value); err != nil {
		d.end("write the vote", err)
	}
	return nil
}

// SetUint64 implements raft.StableStore.
func (d *Store) SetUint64(key []byte, value uint64) error {
	if err := d.StableStore.SetUint64(key, value); err != nil {
		d.end("write the term", err)
	}
	return nil
}

// end ends the goroutine that calls it.
func (d *Store) end(what string, err error) {
	d.over.Store(true) // first: whoever hears of the failure asks
	d.failed(what, err)
	runtime.Goexit()
}

// check reads the whole log before raft does, which would panic on damage, and
// looks behind its end for data that a torn write cannot leave there. It counts what
// was written since a snapshot, and returns the number of entries.
func (d *Store) check(dir string, snapshot uint64) (entries uint64, err error) {
	first, firstErr := d.wal.FirstIndex()
	last, lastErr := d.wal.LastIndex()
	if err := cmp.Or(firstErr, lastErr); err != nil {
		return 0, &datadir.CorruptError{File: filepath.Join(dir, datadir.MetaFile), Err: err}
	}
	var l raft.Log
	for i := first; i <= last && last > 0; i++ {
		if err := d.GetLog(i, &l); err != nil {
			return 0, &datadir.CorruptError{File: segmentOf(dir, i), Err: err}
		}
		d.Members.stored([]*raft.Log{&l})
		d.sizes.stored([]*raft.Log{&l})
		if i > snapshot {
			entries++
			d.written.Add(int64(len(l.Data)))
		}
	}
	if err := cmp.Or(checkTail(filepath.Join(dir, NewestSegment(dir)), last), checkReach(dir, first, last, snapshot, d.keeper.end)); err != nil {
		return 0, err
	}
	d.keeper.written.Store(last)     // they were synced when the log was opened
	if 0 < last && last < snapshot { // the process died between installing a leader's snapshot and truncating the log
		return entries, d.wal.DeleteRange(first, last)
	}
	return entries, nil
}

// checkTail tells a torn write from damage. The log's library takes the first
// entry with a wrong checksum for the torn end of the last write. Writes are
// made one after the other, each synced before the next begins. So a sound
// entry of a later write, behind the entry after the end, proves that the
// unsound entry was once sound and synced.
func checkTail(file string, last uint64) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for at := 0; ; at += len(entryMagic) {
		i := bytes.Index(text[at:], entryMagic[:])
		if i < 0 {
			return nil
		}
		at += i
		if l, place, err := unseal(text[at:]); err == nil && l.Index > last+1+place {
			return &datadir.CorruptError{File: file, Err: fmt.Errorf("entry %d cannot be read, entry %d after it can", last+1, l.Index)}
		}
	}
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

// NewestSegment is the file that the log is written to.
func NewestSegment(dir string) string {
	list := Segments(dir)
	if len(list) == 0 {
		return datadir.MetaFile
	}
	return list[len(list)-1]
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

// checkSnapshots refuses a damaged snapshot. Raft would use an older one, and
// the log entries after that one may have been deleted. It returns the index of the
// newest, 0 for none, and removes what is left of those that were never finished.
func checkSnapshots(dir string) (newest uint64, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, datadir.SnapshotsDir))
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("data directory %s: cannot be read: %w", dir, datadir.Cause(err))
	}
	var whole []string
	for _, e := range entries {
		switch {
		case !e.IsDir():
		case strings.HasSuffix(e.Name(), datadir.Unfinished):
			os.RemoveAll(filepath.Join(dir, datadir.SnapshotsDir, e.Name())) // if not, it only takes space
		default:
			whole = append(whole, e.Name())
		}
	}
	if len(whole) == 0 {
		return 0, nil
	}
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, Kept, hclog.NewNullLogger())
	if err != nil {
		return 0, fmt.Errorf("data directory %s: %w", dir, datadir.CannotWrite(dir, err))
	}
	found, err := store.List()
	if err != nil {
		return 0, err
	}
	known := make(map[string]bool)
	for _, s := range found {
		known[s.ID] = true
	}
	for _, name := range whole {
		if len(found) < min(Kept, len(whole)) && !known[name] {
			return 0, &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir, name, "meta.json"), Err: machine.ErrCorrupt}
		}
	}
	_, content, err := store.Open(found[0].ID) // compares its checksum
	if err != nil {
		return 0, &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir, found[0].ID, "state.bin"), Err: err}
	}
	return found[0].Index, content.Close()
}

// Every entry is sealed before it goes to the log store: raft-wal has a
// checksum per write, and does not check it when it reads.
//
//	magic (4) | CRC-32C of what follows (4) | length of what follows (4) |
//	index | term | place in its write | type | data
var entryMagic = [4]byte{0xd1, 0x57, 0x10, 0xc1}

const sealHeader = 12

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrChecksum is in the error of a file whose checksum does not match.
var ErrChecksum = errors.New("its checksum does not match")

// seal returns a copy of an entry whose data can be checked, and found in a
// damaged file. place is the number of entries before it in the same write.
func seal(l *raft.Log, place uint64) *raft.Log {
	b := make([]byte, sealHeader, sealHeader+4*binary.MaxVarintLen64+len(l.Data))
	copy(b, entryMagic[:])
	b = binary.AppendUvarint(b, l.Index)
	b = binary.AppendUvarint(b, l.Term)
	b = binary.AppendUvarint(b, place)
	b = append(b, byte(l.Type))
	b = append(b, l.Data...)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(b)-sealHeader))
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	sealed := *l
	sealed.Data = b
	return &sealed
}

// unseal is the reverse of seal on data that begins with a sealed entry; the
// result shares its memory.
func unseal(b []byte) (l raft.Log, place uint64, err error) {
	if len(b) < sealHeader || !bytes.Equal(b[:4], entryMagic[:]) {
		return l, 0, ErrChecksum
	}
	size := uint64(binary.LittleEndian.Uint32(b[8:]))
	if size > uint64(len(b)-sealHeader) {
		return l, 0, ErrChecksum
	}
	b = b[:sealHeader+size]
	if binary.LittleEndian.Uint32(b[4:]) != crc32.Checksum(b[8:], castagnoli) {
		return l, 0, ErrChecksum
	}
	b = b[sealHeader:]
	for _, v := range []*uint64{&l.Index, &l.Term, &place} {
		n := 0
		if *v, n = binary.Uvarint(b); n <= 0 {
			return l, 0, ErrChecksum
		}
		b = b[n:]
	}
	if len(b) == 0 {
		return l, 0, ErrChecksum
	}
	l.Type, l.Data = raft.LogType(b[0]), b[1:]
	return l, place, nil
}

// Quiet passes a library's log to this server's log at debug level.
func Quiet(logger *zap.Logger) hclog.Logger { return quiet(logger, nil) }

// quiet passes a library's log to this server's log at debug level: its
// warnings and errors are its own concerns, and this package reports what
// matters.
func quiet(logger *zap.Logger, lastError *atomic.Pointer[string]) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{
		Level: hclog.Info, Output: lines{logger, lastError}, DisableTime: true,
	})
}

type lines struct {
	logger    *zap.Logger
	lastError *atomic.Pointer[string]
}

// Write implements io.Writer: one line per call.
func (w lines) Write(p []byte) (int, error) {
	line := strings.TrimSpace(string(p))
	level, text, _ := strings.Cut(line, "]")
	text = strings.TrimLeft(text, " :")
	if strings.Contains(level, "ERROR") && w.lastError != nil {
		w.lastError.Store(&text)
	}
	w.logger.Debug(text)
	return len(p), nil
}

// sizes are about the sizes of the last entries of the log.
type sizes struct {
	mu   sync.Mutex
	most int
	list []int // of at least the last most entries
}

func (s *sizes) stored(logs []*raft.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range logs {
		s.list = append(s.list, len(l.Data))
	}
	if len(s.list) > 2*s.most {
		s.list = append(s.list[:0], s.list[len(s.list)-s.most:]...)
	}
}

// within returns how many of the last entries take no more than bytes together;
// at least one.
func (s *sizes) within(bytes int64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < s.most && n < len(s.list) {
		if bytes -= int64(s.list[len(s.list)-1-n]); bytes < 0 {
			return max(n, 1)
		}
		n++
	}
	return s.most // all known entries fit
}
