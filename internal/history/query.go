package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Query selects the entries that overlap the time from Since to Until.
type Query struct {
	Name         string // if empty, Prefix selects the locks
	Prefix       string
	Since, Until int64
	// Instant omits the entries that ended exactly at Since, when their successors were granted.
	Instant bool
	// Readable reports whether the caller may see a lock.
	Readable func(name string) bool
	After    []byte // the Position of the previous page's last entry
	Limit    int
}

// Page is the result of a Query.
type Page struct {
	Entries []*Entry // by name and then start
	More    bool
	Since   int64    // how far back the history reaches
	Gaps    []Period // the last one ends at math.MaxInt64 if events are being missed now
	Counted []Period // may include holds of the selected locks
}

// RangeError reports a query for a time before the history's start.
type RangeError struct{ Since int64 }

func (e *RangeError) Error() string {
	since := time.Unix(0, e.Since).Add(time.Second - 1).UTC().Format(time.RFC3339)
	return fmt.Sprintf("the lock history starts at %s; ask for a later time", since)
}

// Query returns a page of entries. It reflects every event that was applied before the call, or
// reports a gap. Errors: *RangeError, ErrUnreadable, ctx's.
func (h *History) Query(ctx context.Context, q Query) (page Page, err error) {
	revision, err := h.catchUp(ctx)
	if err != nil {
		return page, err
	}
	err = h.read(ctx, func(t *txn) error {
		if page.Since = h.reach(&t.meta); q.Until < page.Since {
			return &RangeError{page.Since}
		}
		q.Since = max(q.Since, page.Since)
		s := search{Query: q, txn: t, prefix: []byte(q.Prefix), behind: t.InGap || t.Revision < revision || t.Identity != h.cfg.Identity}
		if q.Name != "" {
			s.prefix = appendKey(nil, q.Name)
		}
		if s.behind {
			t.Gaps = append(t.Gaps, Period{From: max(t.Stamp, page.Since), To: forever})
		}
		page.Gaps, page.Counted = overlapping(t.Gaps, q.Since, q.Until), overlapping(t.Counted, q.Since, q.Until)
		page.Entries, err = s.run(ctx)
		return err
	})
	if page.More = len(page.Entries) > q.Limit; page.More {
		page.Entries = page.Entries[:q.Limit]
	}
	return page, err
}

// read runs a read transaction once it is the caller's turn.
func (h *History) read(ctx context.Context, fn func(*txn) error) error {
	select {
	case h.readers <- struct{}{}:
		defer func() { <-h.readers }()
	case <-ctx.Done():
		return ctx.Err()
	}
	err := h.file.view(fn)
	if errors.Is(err, errDamaged) {
		return fmt.Errorf("%w (%w); stop the server and delete the file", ErrUnreadable, err)
	}
	return err
}

// search finds the first Limit+1 entries of a query, in all segments and among the open entries.
type search struct {
	Query
	txn    *txn
	prefix []byte // of the keys
	behind bool   // open entries may have ended

	found []match
	bound []byte // no later position is needed; nil until enough entries are found
}

// match is either a decoded open entry, or the value of an ended one.
type match struct {
	position, value []byte
	entry           *Entry
}

func (s *search) run(ctx context.Context) (entries []*Entry, err error) {
	segments, err := s.txn.allSegments()
	if err != nil {
		return nil, err
	}
	for _, segment := range segments {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if segment.Last < s.Since {
			continue
		}
		if s.scanEnded(segment, startedBefore); segment.First <= s.Until {
			s.scanEnded(segment, startedWithin)
		}
	}
	if err := s.scanOpen(ctx); err != nil {
		return nil, err
	}
	s.prune()
	for _, m := range s.found {
		if m.entry == nil {
			var start uint64
			m.entry = new(Entry)
			m.entry.Name = string(splitKey(m.position, &start, &m.entry.order))
			m.entry.Start = int64(start)
			if err := decode(m.position, m.value, m.entry.code); err != nil {
				return nil, err
			}
		}
		entries = append(entries, m.entry)
	}
	return entries, nil
}

func (s *search) scanEnded(segment *segment, kind byte) {
	c, prefix := segment.bucket.Cursor(), append([]byte{kind}, s.prefix...)
	from := slices.MaxFunc([][]byte{prefix, append([]byte{kind}, s.After...)}, bytes.Compare)
	for key, value := c.Seek(from); bytes.HasPrefix(key, prefix) && !s.isBeyond(key[1:]); key, value = c.Next() {
		var start uint64
		name := splitKey(key[1:], &start, new(uint64))
		if s.Name == string(name) && int64(start) > s.Until {
			return
		}
		duration, _ := binary.Uvarint(value) // see coder.offset
		if s.overlaps(int64(start), int64(start+duration-1)) {
			s.add(string(name), match{position: key[1:], value: value})
		}
	}
}

func (s *search) scanOpen(ctx context.Context) error {
	c, from := s.txn.open.Cursor(), s.prefix
	if name, _, ok := bytes.Cut(s.After, []byte{0}); ok && bytes.Compare(name, from) > 0 {
		from = name
	}
	for key, value := c.Seek(from); key != nil && bytes.HasPrefix(key, s.prefix); key, value = c.Next() {
		e, _, err := decodeOpen(key, value)
		if err = errors.Join(err, ctx.Err()); err != nil || s.isBeyond([]byte(e.Name)) {
			return err
		}
		end := int64(forever)
		if s.behind {
			e.endInGap(s.txn.Stamp)
			end = e.End
		}
		if s.overlaps(e.Start, end) {
			s.add(e.Name, match{position: e.Position(), entry: e})
		}
	}
	return nil
}

func (s *search) overlaps(start, end int64) bool {
	return start <= s.Until && (end > s.Since || end == s.Since && (!s.Instant || end == forever))
}

func (s *search) isBeyond(position []byte) bool {
	return s.bound != nil && bytes.Compare(position, s.bound) > 0
}

func (s *search) add(name string, m match) {
	if s.Name != "" && s.Name != name || bytes.Compare(m.position, s.After) <= 0 || s.isBeyond(m.position) || !s.Readable(name) {
		return
	}
	if s.found = append(s.found, m); len(s.found) == s.Limit+1 && s.bound == nil || len(s.found) > 2*s.Limit {
		s.prune()
	}
}

// prune sorts the matches, and discards those that the page does not need.
func (s *search) prune() {
	slices.SortFunc(s.found, func(a, b match) int { return bytes.Compare(a.position, b.position) })
	if len(s.found) > s.Limit {
		s.found, s.bound = s.found[:s.Limit+1], s.found[s.Limit].position
	}
}
