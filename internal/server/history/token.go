package history

import (
	"bytes"
	"encoding/binary"
	"math"
)

// Token returns a value for Query.Continue that selects the entries after the page's first n.
func (p *Page) Token(n int) []byte {
	after := p.stoppedAfter
	if after == nil || n < len(p.Entries) {
		after = p.Entries[n-1].position()
	}
	return append(binary.BigEndian.AppendUint64(nil, uint64(p.firstSince)), after...)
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

// afterLock returns a position that follows all entries of a lock.
func afterLock(name string) []byte { return appendKey(nil, name, math.MaxUint64, math.MaxUint64) }

// A bookmark replaces a token's position if a page under the filter Locks ends within a lock. It
// holds two positions of that lock: the most recent entry so far, and the next one to read.
const numberBytes, bookmarkBytes = 2 * 8, 8 + 2*numberBytes // after the name of a position and of a bookmark

func newBookmark(name string, best, next []byte) []byte {
	bookmark := append(appendKey(nil, name, 0), best[len(best)-numberBytes:]...)
	return append(bookmark, next[len(next)-numberBytes:]...)
}

// splitBookmark returns nil positions if it is given a position.
func splitBookmark(bookmark []byte) (best, next []byte) {
	if len(bookmark) <= bookmarkBytes+1 {
		return nil, nil
	}
	var marker, bestStart, bestOrder, nextStart, nextOrder uint64
	name := string(splitKey(bookmark, &marker, &bestStart, &bestOrder, &nextStart, &nextOrder))
	if marker != 0 || bookmark[len(name)] != 0 {
		return nil, nil
	}
	return appendKey(nil, name, bestStart, bestOrder), appendKey(nil, name, nextStart, nextOrder)
}
