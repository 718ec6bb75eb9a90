package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/bbolt"
)

// maxClosedPerPage limits a page's closed periods. They do not count toward Query.Limit, so that a
// client that ignores them gets as many holds and waits as it asked for.
const maxClosedPerPage = 1000

// search finds a page and the entry after it, in all segments and among the open entries.
type search struct {
	Query
	txn    *txn
	prefix []byte // of the keys
	behind bool   // the file is out of date, so open entries may have ended

	found []match
	kept  int    // the length of found after the last prune
	bound []byte // the position of the first entry after the page; nil until enough entries are found
}

// match is either a decoded open entry, or the key and value of an ended one.
type match struct {
	position, key, value []byte
	entry                *Entry
}

func (m match) isClosed() bool {
	var order uint64
	splitKey(m.position, &order)
	return order&closedOrder != 0
}

func (s *search) run(ctx context.Context) (entries []*Entry, err error) {
	segments, err := s.txn.allSegments()
	if err == nil {
		err = s.scanOpen(ctx) // first, so that a long queue bounds the scans of the segments
	}
	for i := 0; i < len(segments) && err == nil; i++ {
		err = errors.Join(s.scanSegment(segments[i]), ctx.Err())
	}
	if err != nil {
		return nil, err
	}
	s.prune()
	for _, m := range s.found {
		if m.entry == nil {
			if m.entry, err = decodeEnded(m.key, m.value); err != nil {
				return nil, err
			}
		}
		entries = append(entries, m.entry)
	}
	return entries, nil
}

func (s *search) scanSegment(segment *segment) error {
	if segment.Last < s.Since {
		return nil
	}
	if err := s.scanEnded(segment, startedBefore); err != nil || segment.First > s.Until {
		return err
	}
	return s.scanEnded(segment, startedWithin)
}

// scanSelected is like scan, but visits only the selected locks that the caller may read, and seeks
// past the others. Each key of b is kind followed by a key with the given count of numbers.
func (s *search) scanSelected(b *bbolt.Bucket, kind, from []byte, numbers int, fn func(key, value []byte) (bool, error)) (err error) {
	prefix := slices.Concat(kind, s.prefix)
	for next := max(string(from), string(s.prefix)); err == nil; {
		start := next
		err = scan(b, slices.Concat(kind, []byte(start)), func(key, value []byte) (more bool, _ error) {
			if !bytes.HasPrefix(key, prefix) {
				return false, nil
			}
			name := string(key[len(kind) : len(key)-8*numbers-1])
			if s.NextReadable != nil {
				if readable, ok := s.NextReadable(name); readable != name {
					if ok {
						next = max(readable, name+"\x01")
					}
					return false, nil
				}
			}
			if s.Name != "" && s.Name != name { // the earliest builds allowed zero bytes in names
				return true, nil
			}
			return fn(key, value)
		})
		if next == start {
			break
		}
	}
	return err
}

func (s *search) scanEnded(segment *segment, kind byte) error {
	return s.scanSelected(segment.bucket, []byte{kind}, s.after, 2, func(key, value []byte) (more bool, _ error) {
		var start uint64
		splitKey(key, &start, new(uint64))
		duration, _ := binary.Uvarint(value) // see coder.offset
		if s.overlaps(int64(start), int64(start+duration-1)) {
			s.add(match{position: key[1:], key: key, value: value})
		}
		return !s.isBeyond(key[1:]) && (s.Name == "" || int64(start) <= s.Until), nil
	})
}

func (s *search) scanOpen(ctx context.Context) error {
	return s.scanSelected(s.txn.index, nil, s.after, indexNumbers, func(key, _ []byte) (more bool, _ error) {
		position, start, open := splitIndexKey(key)
		switch {
		case s.isBeyond(position):
			return false, nil
		case start > s.Until:
			return s.Name == "", ctx.Err()
		}
		e, _, err := decodeOpen(open, s.txn.open.Get(open))
		if err != nil {
			return false, err
		}
		end := int64(forever)
		if s.behind {
			e.endInGap(s.txn.Stamp)
			end = e.End
		}
		if s.overlaps(e.Start, end) {
			s.add(match{position: position, entry: e})
		}
		return true, ctx.Err()
	})
}

func (s *search) overlaps(start, end int64) bool {
	return start <= s.Until && (end > s.Since || end == s.Since && (!s.Instant || end == forever))
}

func (s *search) isBeyond(position []byte) bool {
	return s.bound != nil && bytes.Compare(position, s.bound) > 0
}

func (s *search) add(m match) {
	if bytes.Compare(m.position, s.after) <= 0 || s.isBeyond(m.position) {
		return
	}
	s.found = append(s.found, m)
	if len(s.found) > max(s.Limit, 2*s.kept) {
		s.prune()
	}
}

// prune sorts the matches, and discards those that the page does not need.
func (s *search) prune() {
	slices.SortFunc(s.found, func(a, b match) int { return bytes.Compare(a.position, b.position) })
	acquisitions, closed := 0, 0
	for i, m := range s.found {
		if m.isClosed() {
			closed++
		} else {
			acquisitions++
		}
		if acquisitions > s.Limit || closed > maxClosedPerPage {
			s.found, s.bound = s.found[:i+1], m.position
			break
		}
	}
	s.kept = len(s.found)
}
