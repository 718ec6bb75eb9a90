package division

import (
	"iter"
	"strings"
)

// Census is the state of a group, as operators see it. A free lock does not exist, so the items
// without an owner can only be counted, from the lengths that the workers publish.
type Census struct {
	Members     map[uint64]Member // by lease
	Listed      int               // the length of the longest list
	ListsDiffer bool              // the group may then have more items than Listed
	Held        int               // item locks with a holder, which need not be a member
}

// Failure identifies the failing items that have the same cause: the owner of their lease, and the value of FailingKey.
type Failure struct{ Worker, Error string }

// Unowned returns the number of items that nobody holds. If the lists differ, there may be more.
func (c *Census) Unowned() int { return max(c.Listed-c.Held, 0) }

// Count returns the census of each group that has a member. held yields the names of all held
// locks. Count iterates over it again if it finds a group.
func Count(held iter.Seq[string]) map[Group]*Census {
	groups := make(map[Group]*Census)
	for lock := range held {
		m, ok := ParseMember(lock)
		if !ok {
			continue
		}
		if groups[m.Group] == nil {
			groups[m.Group] = &Census{Members: make(map[uint64]Member)}
		}
		groups[m.Group].Members[m.Lease] = m
	}
	if len(groups) == 0 {
		return nil
	}
	for _, c := range groups {
		digest := ""
		for _, m := range c.Members {
			c.ListsDiffer = c.ListsDiffer || (digest != "" && m.Digest != digest)
			c.Listed, digest = max(c.Listed, m.Listed), m.Digest
		}
	}
	for lock := range held {
		if g, ok := GroupOf(lock); ok && groups[g] != nil {
			groups[g].Held++
		}
	}
	return groups
}

// MayBeInGroup reports whether Count may need a lock's name.
func MayBeInGroup(lock string) bool {
	return strings.Contains(lock, WorkersInfix) || strings.Contains(lock, itemsInfix)
}

// GroupOf returns the group that a lock would be an item of.
func GroupOf(lock string) (Group, bool) {
	group, _, ok := strings.Cut(lock, itemsInfix)
	return Group(group), ok
}
