package history

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// The file has four buckets:
//
//	meta      the format and the meta value
//	open      holds and waits that have not ended, by openKey
//	segments  one bucket of ended entries per period of writing; see segment
//	events    chunks of events for watches, by their last revision
var (
	metaBucket     = []byte("meta")
	openBucket     = []byte("open")
	segmentsBucket = []byte("segments")
	eventsBucket   = []byte("events")

	formatKey = []byte("format")
	metaKey   = []byte("meta")
)

const format = "1"

var errDamaged = errors.New("the history file is damaged")

// file is the bbolt database. Only the recorder writes to it.
type file struct {
	cfg Config

	// Readers hold mu while they use db. The recorder locks it to replace db, and to make sure
	// that no reader keeps freed pages in use.
	mu     sync.RWMutex
	db     *bbolt.DB // nil while closed
	handle *os.File  // db's file

	// These fields belong to the recorder.
	meta    meta // as of the last transaction
	size    int64
	ceiling int64 // the size up to which the file may grow now
}

// txn is a transaction with its buckets.
type txn struct {
	meta
	file                   *file
	tx                     *bbolt.Tx
	open, segments, events *bbolt.Bucket
	current                *segment // nil until something is added to it
}

// guard turns the panics and memory faults with which bbolt reacts to a damaged file into errors.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errDamaged, p)
		}
	}()
	return fn()
}

func openDB(path string, opened func(*os.File)) (*bbolt.DB, error) {
	return bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout: time.Nanosecond, // do not wait for another process
		OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
			f, err := os.OpenFile(name, flag, mode)
			opened(f)
			return f, err
		},
	})
}

// open opens or creates the file, after closing it if it was open. Errors: errDamaged, file system
// errors.
func (f *file) open() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeLocked()
	os.Remove(f.cfg.Path + compactingSuffix)
	err := guard(func() (err error) {
		if f.db, err = openDB(f.cfg.Path, func(handle *os.File) { f.handle = handle }); err != nil {
			return err
		}
		empty := false
		err = f.db.View(func(tx *bbolt.Tx) error {
			first, _ := tx.Cursor().First()
			if empty = first == nil; empty {
				return nil
			}
			t, err := f.begin(tx)
			f.meta = t.meta
			return err
		})
		if empty {
			return f.db.Update(f.create)
		}
		return err
	})
	if err == nil {
		f.measure()
		return nil
	}
	if !errors.Is(err, errDamaged) {
		f.closeLocked()
	}
	// The other errors of bbolt.Open are about the contents, and not all of them are exported.
	var system interface{ Timeout() bool } // implemented by syscall.Errno and os.PathError
	if !errors.As(err, &system) && !errors.Is(err, bolterrors.ErrTimeout) && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, errDamaged) {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	return err
}

func (f *file) create(tx *bbolt.Tx) error {
	for _, name := range [][]byte{metaBucket, openBucket, segmentsBucket, eventsBucket} {
		if _, err := tx.CreateBucket(name); err != nil {
			return err
		}
	}
	f.meta = meta{Identity: f.cfg.Identity, Since: f.cfg.Clock.Now().UnixNano(), EventsFrom: 1}
	b := tx.Bucket(metaBucket)
	return errors.Join(b.Put(formatKey, []byte(format)), b.Put(metaKey, encode(metaKey, f.meta.code)))
}

func (f *file) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeLocked()
}

func (f *file) closeLocked() {
	if f.db != nil {
		f.db.Close()
	}
	f.db, f.handle = nil, nil
}

// setAside renames a damaged file, and returns its new name. It bypasses bbolt, whose own locks may
// still be held after a panic.
func (f *file) setAside() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handle.Close()
	f.db, f.handle = nil, nil
	os.Rename(f.cfg.Path, f.cfg.Path+".damaged")
	return f.cfg.Path + ".damaged"
}

func (f *file) begin(tx *bbolt.Tx) (*txn, error) {
	t := &txn{file: f, tx: tx, open: tx.Bucket(openBucket), segments: tx.Bucket(segmentsBucket), events: tx.Bucket(eventsBucket)}
	b := tx.Bucket(metaBucket)
	if found := string(b.Get(formatKey)); found != format {
		return t, fmt.Errorf("%w: %s has format %q; upgrade distlock, or delete the file", errors.ErrUnsupported, f.cfg.Path, found)
	}
	return t, decode(metaKey, b.Get(metaKey), t.meta.code)
}

// view runs a read transaction, on any goroutine.
func (f *file) view(fn func(*txn) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.db == nil {
		return fmt.Errorf("%w; see its log", ErrUnreadable)
	}
	return guard(func() error {
		return f.db.View(func(tx *bbolt.Tx) error {
			t, err := f.begin(tx)
			if err != nil {
				return err
			}
			return fn(t)
		})
	})
}

// update runs a write transaction. While the file is full, it drops the oldest segment and calls
// fn again.
func (f *file) update(fn func(*txn) error) error {
	limit := f.ceiling - f.ceiling/32 // dropping a segment needs a few pages too
	err := f.commit(limit, fn)
	if !errors.Is(err, bolterrors.ErrMaxSizeReached) {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for errors.Is(err, bolterrors.ErrMaxSizeReached) {
		if err = f.makeRoom(); err == nil {
			err = f.commit(limit, fn)
		}
	}
	return err
}

// commit runs a write transaction that fails if the file would grow beyond limit, unless that is 0.
func (f *file) commit(limit int64, fn func(*txn) error) error {
	f.db.MaxSize, f.db.AllocSize = int(limit), f.txnBytes()
	var t *txn
	err := guard(func() error {
		return f.db.Update(func(tx *bbolt.Tx) (err error) {
			if t, err = f.begin(tx); err != nil {
				return err
			}
			if err := fn(t); err != nil {
				return err
			}
			if f.cfg.beforeCommit != nil {
				err = f.cfg.beforeCommit()
			}
			return errors.Join(err, t.saveSegment(), tx.Bucket(metaBucket).Put(metaKey, encode(metaKey, t.meta.code)))
		})
	})
	if err == nil {
		f.meta = t.meta
		f.measure()
	}
	return err
}

// measure updates the size and the ceiling. The log needs the disk more than the history does, so
// the file grows to at most a quarter of the space that would be free without it.
func (f *file) measure() {
	if info, err := f.handle.Stat(); err == nil {
		f.size = info.Size()
	}
	f.ceiling = f.cfg.MaxBytes
	if free, total := f.cfg.DiskSpace(); total > 0 {
		f.ceiling = min(f.ceiling, max((int64(free)+f.size)/4, f.size, MinBytes))
	}
}

// txnBytes returns roughly how much one transaction may add.
func (f *file) txnBytes() int { return int(min(f.ceiling/32, 2<<20)) }
