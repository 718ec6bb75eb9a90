package history

import (
	"bytes"
	"container/heap"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"
)

// cursor reads one sorted run of entries: those of one kind in a segment, or the open ones.
type cursor struct {
	bolt       *bbolt.Cursor
	kind       []byte // nil for the index of open entries
	key, value []byte
	position   []byte // nil at the end of the run
}

func (c *cursor) seek(position []byte) error {
	c.key = slices.Concat(c.kind, position)
	if err := verifySeek(c.bolt, c.key); err != nil {
		return err
	}
	return c.moveTo(c.bolt.Seek(c.key))
}

func (c *cursor) moveTo(key, value []byte) error {
	c.position = nil
	if key == nil {
		return nil
	}
	if verify(key, value) != nil || bytes.Compare(key, c.key) < 0 {
		return fmt.Errorf("%w: wrong checksum or order", errDamaged)
	}
	c.key, c.value = key, value
	switch {
	case c.kind == nil:
		c.position = key[:len(key)-openKeySuffix]
	case bytes.HasPrefix(key, c.kind):
		c.position = key[len(c.kind):]
	}
	return nil
}

// merge is a heap of cursors. The first one has the lowest position.
type merge []*cursor

// newMerge returns cursors at the position from, for all runs that can overlap a period.
func newMerge(t *txn, since, until int64, from []byte) (merge, error) {
	segments, err := t.allSegments()
	if err != nil {
		return nil, err
	}
	m := merge{{bolt: t.index.Cursor()}}
	for _, s := range segments {
		if s.Last < since {
			continue
		}
		m = append(m, &cursor{bolt: s.bucket.Cursor(), kind: []byte{startedBefore}})
		if s.First <= until {
			m = append(m, &cursor{bolt: s.bucket.Cursor(), kind: []byte{startedWithin}})
		}
	}
	for _, c := range m {
		if err := c.seek(from); err != nil {
			return nil, err
		}
	}
	m = slices.DeleteFunc(m, func(c *cursor) bool { return c.position == nil })
	heap.Init(&m)
	return m, nil
}

// next advances the first cursor by one entry.
func (m *merge) next() error {
	first := (*m)[0]
	err := first.moveTo(first.bolt.Next())
	if first.position == nil {
		heap.Pop(m)
	} else {
		heap.Fix(m, 0)
	}
	return err
}

func (m *merge) Len() int           { return len(*m) }
func (m *merge) Less(i, j int) bool { return bytes.Compare((*m)[i].position, (*m)[j].position) < 0 }
func (m *merge) Swap(i, j int)      { (*m)[i], (*m)[j] = (*m)[j], (*m)[i] }
func (m *merge) Push(c any)         { *m = append(*m, c.(*cursor)) }

func (m *merge) Pop() any {
	last := (*m)[len(*m)-1]
	*m = (*m)[:len(*m)-1]
	return last
}
