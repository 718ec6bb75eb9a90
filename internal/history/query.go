package history

import (
	"bytes"
	"cmp"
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
	// Instant omits the entries that ended exactly at Since, so that a holder and its successor are
	// not both reported for the same instant.
	Instant bool
	// Readable reports whether the caller may see a lock.
	Readable func(name string) bool
	Limit    int

	// Continue sets these fields.
	after      []byte // the position of the previous page's last entry
	firstSince int64  // the first page's Since
}

// keyPrefix returns the prefix that all selected positions share.
func (q *Query) keyPrefix() []byte {
	if q.Name != "" {
		return appendKey(nil, q.Name)
	}
	return []byte(q.Prefix)
}

// Token returns a value for Query.Continue that selects the entries after the page's first n.
func (p *Page) Token(n int) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(p.firstSince)), p.Entries[n-1].position()...)
}

// Continue advances the query to the page that a token selects. It reports whether the token is
// valid for the query's name or prefix.
func (q *Query) Continue(token []byte) bool {
	const sinceBytes, shortestPosition = 8, 18
	if len(token) < sinceBytes+shortestPosition || !bytes.HasPrefix(token[sinceBytes:], q.keyPrefix()) {
		return false
	}
	q.firstSince, q.after = int64(binary.BigEndian.Uint64(token)), token[sinceBytes:]
	return true
}

// Page is the result of a Query.
type Page struct {
	Entries []*Entry // by name and then start
	More    bool
	Since   int64    // the start of the history
	Gaps    []Period // the last one ends at math.MaxInt64 if events are being missed now
	Counted []Period // may include holds of the selected locks

	firstSince int64
}

// RangeError reports a query for a time before the history's start.
type RangeError struct{ Since int64 }

func (e *RangeError) Error() string {
	since := time.Unix(0, e.Since).Add(time.Second - 1).UTC().Format(time.RFC3339)
	return fmt.Sprintf("the lock history starts at %s; ask for a later time", since)
}

// Query returns a page of entries. The page either reflects every event that was applied before the
// call or reports a gap. Errors: *RangeError, ErrUnreadable, ctx's.
func (h *History) Query(ctx context.Context, q Query) (Page, error) {
	revision, err := h.catchUp(ctx)
	if err != nil {
		return Page{}, err
	}
	return read(ctx, &h.file, func(t *txn) (page Page, err error) {
		if page.Since = h.reach(&t.meta); q.Until < page.Since {
			return page, &RangeError{page.Since}
		}
		// After a failover, the next page can come from a member with a shorter history.
		if page.firstSince = cmp.Or(q.firstSince, page.Since); t.Since > page.firstSince {
			page.Gaps = overlapping([]Period{{From: page.firstSince, To: t.Since}}, q.Since, q.Until)
		}
		q.Since = max(q.Since, page.Since)
		s := search{Query: q, txn: t, prefix: q.keyPrefix(), behind: t.InGap || t.Revision < revision || t.Identity != h.cfg.Identity}
		if s.behind {
			t.Gaps = append(t.Gaps, Period{From: max(t.Stamp, page.Since), To: forever})
		}
		page.Gaps, page.Counted = append(page.Gaps, overlapping(t.Gaps, q.Since, q.Until)...), overlapping(t.Counted, q.Since, q.Until)
		page.Entries, err = s.run(ctx)
		if page.More = len(page.Entries) > q.Limit; page.More {
			page.Entries = page.Entries[:q.Limit]
		}
		return page, err
	})
}

// search finds the first Limit+1 entries of a query, in all segments and among the open entries.
type search struct {
	Query
	txn    *txn
	prefix []byte // of the keys
	behind bool   // the file is out of date, so open entries may have ended

	found []match
	bound []byte // the last position that the page can need; nil until enough entries are found
}

// match is either a decoded open entry, or the key and value of an ended one.
type match struct {
	position, key, value []byte
	entry                *Entry
}

func (s *search) run(ctx context.Context) (entries []*Entry, err error) {
	segments, err := s.txn.allSegments()
	for i := 0; i < len(segments) && err == nil; i++ {
		err = errors.Join(s.scanSegment(segments[i]), ctx.Err())
	}
	if err == nil {
		err = s.scanOpen(ctx)
	}
	if err != nil {
		return nil, err
	}
	s.prune()
	for _, m := range s.found {
		if m.entry == nil {
			var start uint64
			m.entry = new(Entry)
			m.entry.Name = string(splitKey(m.position, &start, &m.entry.order))
			m.entry.Start = int64(start)
			if err := decode(m.key, m.value, m.entry.code); err != nil {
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

func (s *search) scanEnded(segment *segment, kind byte) error {
	prefix := append([]byte{kind}, s.prefix...)
	from := slices.MaxFunc([][]byte{prefix, append([]byte{kind}, s.after...)}, bytes.Compare)
	return scan(segment.bucket, from, func(key, value []byte) (more bool, _ error) {
		if !bytes.HasPrefix(key, prefix) || s.isBeyond(key[1:]) {
			return false, nil
		}
		var start uint64
		name := splitKey(key[1:], &start, new(uint64))
		duration, _ := binary.Uvarint(value) // see coder.offset
		if s.overlaps(int64(start), int64(start+duration-1)) {
			s.add(string(name), match{position: key[1:], key: key, value: value})
		}
		return s.Name != string(name) || int64(start) <= s.Until, nil
	})
}

func (s *search) scanOpen(ctx context.Context) error {
	from := s.prefix
	if name, _, ok := bytes.Cut(s.after, []byte{0}); ok && bytes.Compare(name, from) > 0 {
		from = name
	}
	return scan(s.txn.open, from, func(key, value []byte) (more bool, _ error) {
		e, _, err := decodeOpen(key, value)
		if err != nil || !bytes.HasPrefix(key, s.prefix) || s.isBeyond([]byte(e.Name)) {
			return false, err
		}
		end := int64(forever)
		if s.behind {
			e.endInGap(s.txn.Stamp)
			end = e.End
		}
		if s.overlaps(e.Start, end) {
			s.add(e.Name, match{position: e.position(), entry: e})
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

func (s *search) add(name string, m match) {
	if s.Name != "" && s.Name != name || bytes.Compare(m.position, s.after) <= 0 || s.isBeyond(m.position) || !s.Readable(name) {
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
