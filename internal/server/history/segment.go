package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"go.uber.org/zap"
)

// segment is a bucket of the entries that ended during one period. Segments keep the pages that a
// transaction changes close together, and let old entries be dropped without a scan.
//
// An entry's key is one byte, which says whether the entry started before First, followed by the
// entry's position. A query for a time before First reads only the few entries that did.
type segment struct {
	bucket *bbolt.Bucket
	key    []byte

	First    int64  // stamp of the last event before the segment
	Last     int64  // the latest end of an entry or stamp of an event
	Created  int64  // by the local clock
	Bytes    int64  // of entries and events
	Revision uint64 // of the last chunk of events written with it
}

const (
	startedBefore = 'b'
	startedWithin = 'w'

	// A new segment starts when the current one reaches 1/minSegments of the age or size limit, or
	// maxSegmentBytes. Dropping a segment therefore loses little history.
	minSegments     = 32
	maxSegmentBytes = 8 << 20
)

var headerKey = []byte("h")

func (s *segment) code(c *coder) {
	number(c, &s.First)
	number(c, &s.Last)
	number(c, &s.Created)
	number(c, &s.Bytes)
	number(c, &s.Revision)
}

func (t *txn) segment(key []byte) (*segment, error) {
	s := &segment{bucket: t.segments.Bucket(key), key: key}
	return s, decode(headerKey, s.bucket.Get(headerKey), s.code)
}

// allSegments returns the segments, oldest first.
func (t *txn) allSegments() (all []*segment, err error) {
	err = t.segments.ForEachBucket(func(key []byte) error {
		s, err := t.segment(key)
		all = append(all, s)
		return err
	})
	return all, err
}

// segmentFor returns the segment to write to, and extends its Last to stamp.
func (t *txn) segmentFor(stamp int64) (s *segment, err error) {
	if t.current == nil {
		if t.current, err = t.newestSegment(); err != nil {
			return nil, err
		}
	}
	t.current.Last = max(t.current.Last, stamp)
	return t.current, nil
}

// newestSegment returns the last segment, or adds one if that is full or old.
func (t *txn) newestSegment() (*segment, error) {
	now := t.file.cfg.Clock.Now().UnixNano()
	if key, _ := t.segments.Cursor().Last(); key != nil {
		s, err := t.segment(key)
		age := max(now-s.Created, s.Created-now) // the clock may have been set back
		if err != nil || s.Bytes < min(t.file.ceiling/minSegments, maxSegmentBytes) && age <= int64(t.file.cfg.MaxAge)/minSegments {
			return s, err
		}
	}
	n, err := t.segments.NextSequence()
	if err != nil {
		return nil, err
	}
	s := &segment{key: binary.BigEndian.AppendUint64(nil, n), First: t.Stamp, Created: now}
	s.bucket, err = t.segments.CreateBucket(s.key)
	return s, err
}

func (t *txn) saveSegment() error {
	if s := t.current; s != nil {
		return s.bucket.Put(headerKey, encode(headerKey, s.code))
	}
	return nil
}

// putEnded stores an entry that has ended.
func (t *txn) putEnded(e *Entry) error {
	s, err := t.segmentFor(e.End)
	if err != nil {
		return err
	}
	key := append([]byte{startedWithin}, e.position()...)
	if e.Start < s.First {
		key[0] = startedBefore
	}
	value := encode(key, e.code)
	s.Bytes += int64(len(key) + len(value))
	return s.bucket.Put(key, value)
}

func decodeEnded(key, value []byte) (*Entry, error) {
	var start uint64
	e := new(Entry)
	e.Name = string(splitKey(key[1:], &start, &e.order))
	e.Start = int64(start)
	return e, decode(key, value, e.code)
}

var errTooSmall = errors.New("the current holds and waits do not fit; raise --history-mib, or free disk space")

// makeRoom drops the oldest segment. If no segment is left, it deletes the open entries and returns
// errTooSmall. It cannot end them instead, because ended entries need space too.
func (f *file) makeRoom() error {
	var tooSmall error
	err := f.commit(0, func(t *txn) (err error) {
		if key, _ := t.segments.Cursor().First(); key != nil {
			t.WasFull = true
			return t.drop(key)
		}
		tooSmall, t.InGap, t.Stamp, t.Gaps = errTooSmall, true, 0, nil
		if t.open, err = t.recreate(openBucket); err != nil {
			return err
		}
		t.index, err = t.recreate(indexBucket)
		return err
	})
	return errors.Join(err, tooSmall)
}

// recreate replaces a bucket with an empty one, or creates it.
func (t *txn) recreate(name []byte) (*bbolt.Bucket, error) {
	err := t.tx.DeleteBucket(name)
	if err != nil && !errors.Is(err, bolterrors.ErrBucketNotFound) {
		return nil, err
	}
	return t.tx.CreateBucket(name)
}

// drop deletes a segment and the events up to the segment's Revision.
func (t *txn) drop(key []byte) error {
	s, err := t.segment(key)
	if err != nil {
		return err
	}
	t.Since = max(t.Since, s.Last+1)
	t.Gaps, t.Counted = overlapping(t.Gaps, t.Since, forever), overlapping(t.Counted, t.Since, forever)
	t.Contended = overlapping(t.Contended, t.Since, forever)
	return errors.Join(t.dropEvents(s.Revision), t.segments.DeleteBucket(s.key))
}

// trim drops the segments that are too old. bbolt never shrinks a file, so trim also replaces one
// that is mostly unused, or that exceeds a lowered size limit.
func (f *file) trim() error {
	cutoff := f.cfg.Clock.Now().UnixNano() - int64(f.cfg.MaxAge)
	var expired [][]byte
	err := f.view(f.handle.Load(), func(t *txn) error {
		all, err := t.allSegments()
		for _, s := range all {
			if s.Last < cutoff {
				expired = append(expired, slices.Clone(s.key))
			}
		}
		return err
	})
	for ; err == nil && len(expired) > 0; expired = expired[1:] {
		err = f.commit(0, func(t *txn) error {
			t.WasFull = false
			return t.drop(expired[0])
		})
	}
	for err == nil && f.size > f.cfg.MaxBytes && f.used() > f.cfg.MaxBytes*3/4 {
		err = f.makeRoom()
	}
	if err != nil || f.size <= f.cfg.MaxBytes && (f.size < 2*maxSegmentBytes || f.used() > f.size/4) {
		return err
	}
	if err := f.compact(); err != nil {
		f.cfg.Logger.Warn("failed to shrink the lock history file; retrying in a minute", zap.Error(err))
		return nil
	}
	return f.open()
}

// used returns the size of the pages that hold data.
func (f *file) used() (bytes int64) {
	f.view(f.handle.Load(), func(t *txn) error { // the next write reports any error
		db := t.tx.DB()
		bytes = t.tx.Size() - int64(db.Stats().FreePageN+db.Stats().PendingPageN)*int64(db.Info().PageSize)
		return nil
	})
	return bytes
}

const compactingSuffix = ".tmp"

// compact replaces the file with a copy that has no unused pages. The caller must reopen it.
func (f *file) compact() error {
	if free, total := f.cfg.DiskSpace(); total > 0 && int64(free) < 2*f.used() {
		return fmt.Errorf("the disk needs %d MiB of free space", 2*f.used()>>20+1)
	}
	path := f.cfg.Path + compactingSuffix
	defer os.Remove(path)
	to, err := openHandle(path)
	if err != nil {
		return err
	}
	from := f.handle.Load()
	to.db.AllocSize = f.txnBytes()
	err = from.guard(func() error { return bbolt.Compact(to.db, from.db, maxSegmentBytes) })
	if err = errors.Join(err, to.db.Close()); err != nil {
		return err
	}
	return os.Rename(path, f.cfg.Path)
}
