package history

import (
	"bytes"
	"slices"

	"github.com/distlock/distlock/lease/machine"
)

// Filter selects a few entries instead of all. The values are those of the API.
type Filter int32

const (
	// Failed selects the last failed or lost hold of each lock that has not recovered.
	Failed Filter = 1
	// Latest selects one lock's last hold, its last exclusive hold, its last success, and its entry under Failed.
	Latest Filter = 2
	// Locks selects each lock's most recent hold, ended or not, or else its most recent wait.
	Locks Filter = 3
)

// maxLatest limits how many entries a search for a lock's last success reads.
const maxLatest = 10_000

// runFilter sets a page's entries, and moves its start to the time from which they are complete.
func (s *search) runFilter(page *Page) error {
	matcher := newNameMatcher(s.Contains)
	err := s.scanFailures(func(key, value []byte) (more bool, _ error) {
		f, err := decodeFailure(key, value)
		if err != nil {
			return false, err
		}
		if f.End >= s.Since && matcher.matches(f.Name) {
			if len(page.Entries) == s.Limit {
				page.More = true
				return false, nil
			}
			page.Entries = append(page.Entries, &f.Entry)
		}
		if s.timeLimit.step() {
			page.More, page.SearchedTo, page.stoppedAfter = true, f.Name, afterLock(f.Name)
		}
		return !page.More, nil
	})
	if err != nil || s.Filter == Failed || !matcher.matches(s.Name) {
		page.Since = max(page.Since, s.txn.FailuresSince)
		return err
	}
	return s.addLatest(page)
}

// scanFailures is like scan, but visits only the selected locks that the caller may read, and seeks past the others.
func (s *search) scanFailures(fn func(key, value []byte) (bool, error)) (err error) {
	for next := max(string(s.after), string(s.prefix)); err == nil; {
		start := next
		err = scan(s.txn.failures, []byte(start), func(key, value []byte) (more bool, _ error) {
			if !bytes.HasPrefix(key, s.prefix) {
				return false, nil
			}
			name := string(splitKey(key))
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

// addLatest adds a lock's last hold, its last exclusive hold and its last success to a page.
func (s *search) addLatest(page *Page) error {
	var examined int
	var hasHold, hasExclusive, hasSuccess bool
	err := s.eachNewestFirst(func(e *Entry) (more bool) {
		if e.End < s.Since {
			return false
		}
		succeeded := e.Outcome != nil && e.Outcome.Succeeded
		isHold := e.Token != 0
		isExclusive := isHold && e.Mode == machine.Exclusive
		isWanted := (isHold && !hasHold) || (isExclusive && !hasExclusive) || (succeeded && !hasSuccess)
		if isWanted && !slices.ContainsFunc(page.Entries, func(other *Entry) bool { return other.Token == e.Token }) {
			page.Entries = append(page.Entries, e)
		}
		hasHold = hasHold || isHold
		hasExclusive = hasExclusive || isExclusive
		hasSuccess = hasSuccess || succeeded
		examined++
		isCut := examined == maxLatest || (hasHold && s.timeLimit.step())
		if isCut {
			page.Since = max(page.Since, e.End)
		}
		isComplete := hasSuccess && hasExclusive
		return !isComplete && !isCut
	})
	slices.SortFunc(page.Entries, func(a, b *Entry) int { return bytes.Compare(a.position(), b.position()) })
	return err
}

// eachNewestFirst calls fn for the ended entries of the query's lock, until fn returns false.
func (s *search) eachNewestFirst(fn func(*Entry) bool) error {
	segments, err := s.txn.allSegments()
	if err != nil {
		return err
	}
	for _, segment := range slices.Backward(segments) {
		for _, kind := range []byte{startedWithin, startedBefore} {
			prefix, c := appendKey([]byte{kind}, s.Name), segment.bucket.Cursor()
			c.Seek(append(slices.Clone(prefix), 0xff)) // after every start
			for key, value := c.Prev(); bytes.HasPrefix(key, prefix); key, value = c.Prev() {
				e, err := decodeEnded(key, value)
				if err != nil || (e.Name == s.Name && !fn(e)) { // the earliest builds allowed zero bytes in names
					return err
				}
			}
		}
	}
	return nil
}
