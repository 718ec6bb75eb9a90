package history

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/distlock/distlock/internal/slotlist"
)

// SlotSet has the slots that a waiter lists. It is never modified.
type SlotSet struct {
	keys []string // sorted
}

func newSlotSet(names []string) *SlotSet {
	keys := slotKeys(names)
	slices.Sort(keys)
	return &SlotSet{keys}
}

// Keys returns the folded names of the slots. The caller must not modify them.
func (s *SlotSet) Keys() []string { return s.keys }

// isBlockedBy reports whether a hold or closure of some slots concerns the waiter. One without keys concerns every waiter.
func (s *SlotSet) isBlockedBy(keys []string) bool {
	return len(keys) == 0 || slices.ContainsFunc(keys, s.has)
}

func (s *SlotSet) has(key string) bool {
	_, isFound := slices.BinarySearch(s.keys, key)
	return isFound
}

// slotKeys folds names, because the case of a slot's name does not matter.
func slotKeys(names []string) (keys []string) {
	for _, name := range names {
		keys = append(keys, slotlist.Fold(name))
	}
	return keys
}

// maxCachedListBytes limits the names in a slotSets.
const maxCachedListBytes = 1 << 20

// slotSets returns the same SlotSet for equal lists, so that a list is parsed once and not for each wait.
// The zero value is empty.
type slotSets struct {
	byList map[string]*SlotSet
	bytes  int
	list   []byte // the names of the current list, each followed by a comma, which no name contains
}

// of returns nil for an empty list.
func (s *slotSets) of(names []string) *SlotSet {
	s.list = s.list[:0]
	for _, name := range names {
		s.list = append(append(s.list, name...), ',')
	}
	return s.current()
}

// decode is like of, for a list that codeNames has encoded. It allocates nothing for a known list.
// The names of a list are distinct, so none of them refers to another.
func (s *slotSets) decode(c *coder) *SlotSet {
	var count int
	number(c, &count)
	list := s.list[:0]
	rest := c.buf
	for range count {
		n, size := binary.Uvarint(rest)
		rest = rest[size:]
		if n%2 == 1 {
			list = append(list, c.recent[n/2]...)
		} else {
			list = append(list, rest[:n/2]...)
			rest = rest[n/2:]
		}
		list = append(list, ',')
	}
	s.list = list
	c.buf = rest
	return s.current()
}

func (s *slotSets) current() *SlotSet {
	if len(s.list) == 0 {
		return nil
	}
	if set := s.byList[string(s.list)]; set != nil {
		return set
	}
	if s.byList == nil || s.bytes > maxCachedListBytes {
		s.byList = make(map[string]*SlotSet)
		s.bytes = 0
	}
	list := string(s.list)
	set := newSlotSet(strings.Split(strings.TrimSuffix(list, ","), ","))
	s.byList[list] = set
	s.bytes += len(list)
	return set
}
