package division

import "slices"

// View is what one worker knows about its group. It may be out of date.
type View struct {
	group    Group
	lines    map[string][]uint64 // by item: the lease that holds it, if any, and then those that wait
	members  map[string]Member   // by lock name; a worker has two while it changes its list
	expiries map[string]expiries // by item
}

// expiries describes the holds of an item that have expired in a row, each under a newer lease.
type expiries struct {
	count int
	lease uint64 // of the last one
}

// NewView returns the view of a group without locks.
func NewView(g Group) *View {
	return &View{group: g, lines: make(map[string][]uint64), members: make(map[string]Member), expiries: make(map[string]expiries)}
}

// Granted records that a lease holds a lock.
//
// Granted, Queued and Left may repeat what the view already reflects, because a listing of several
// pages overlaps with the events that follow it.
func (v *View) Granted(lock string, lease uint64) {
	if item, ok := v.group.Item(lock); ok {
		v.lines[item] = slices.Insert(without(v.lines[item], lease), 0, lease)
		if lease < v.expiries[item].lease {
			delete(v.expiries, item)
		}
	} else if m, ok := ParseMember(lock); ok && m.Group == v.group && m.Lease == lease {
		v.members[lock] = m
	}
}

// Queued records that a lease waits for a lock.
func (v *View) Queued(lock string, lease uint64) {
	if item, ok := v.group.Item(lock); ok {
		v.lines[item] = append(without(v.lines[item], lease), lease)
	}
}

// Left records that a lease no longer holds a lock or waits for it.
func (v *View) Left(lock string, lease uint64) {
	if v.members[lock].Lease == lease {
		delete(v.members, lock)
	}
	item, ok := v.group.Item(lock)
	if !ok {
		return
	}
	v.lines[item] = without(v.lines[item], lease)
	if len(v.lines[item]) == 0 {
		delete(v.lines, item)
	}
}

// Expired is Left for a hold whose lease has expired.
func (v *View) Expired(lock string, lease uint64) {
	v.Left(lock, lease)
	if item, ok := v.group.Item(lock); ok && lease > v.expiries[item].lease {
		v.expiries[item] = expiries{v.expiries[item].count + 1, lease}
	}
}

func without(line []uint64, lease uint64) []uint64 {
	return slices.DeleteFunc(line, func(other uint64) bool { return other == lease })
}

// IsFree reports whether no lease holds an item or waits for it.
func (v *View) IsFree(item string) bool { return len(v.lines[item]) == 0 }

// InLine reports whether a lease holds an item or waits for it.
func (v *View) InLine(item string, lease uint64) bool { return slices.Contains(v.lines[item], lease) }

// IsWanted reports whether another lease is in line for an item behind the given one.
func (v *View) IsWanted(item string, lease uint64) bool {
	line := v.lines[item]
	return slices.Contains(line, lease) && line[len(line)-1] != lease
}

// Digests returns the digest of each member's list, by lease.
func (v *View) Digests() map[uint64]string {
	digests := make(map[uint64]string, len(v.members))
	for _, m := range v.members {
		digests[m.Lease] = max(digests[m.Lease], m.Digest)
	}
	return digests
}

// Owners returns the members that will have the items once all moves in progress are done. A worker
// yields to whoever queues behind it, so that is the last in line. It omits items without such a member.
func (v *View) Owners() map[string]uint64 {
	members := v.Digests()
	owners := make(map[string]uint64, len(v.lines))
	for item, line := range v.lines {
		if last := line[len(line)-1]; members[last] != "" {
			owners[item] = last
		}
	}
	return owners
}
