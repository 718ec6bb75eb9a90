package division

import (
	"hash/crc32"
	"maps"
	"slices"
	"time"
)

// Planner chooses the items that one member requests. It remembers what a single view cannot show.
type Planner struct {
	Lease  uint64
	Joined time.Time
	// Settle is how long a new member takes no items from others, so that it can inherit those of the
	// worker that it replaces. In a new group it takes none at all, so that the first worker does not take everything.
	Settle time.Duration
	// Patience is how long an item may wait for a member with a different list, which may not include it.
	Patience time.Duration

	groupRuns bool                 // another member has had an item
	neglected map[string]time.Time // items that wait for such a member, and since when
}

// Choose returns the items to request now, and whether more may become due without any event.
// requested has the items that the member holds or has asked for.
func (p *Planner) Choose(v *View, list List, requested []string, now time.Time) (items []string, isWaiting bool) {
	digests, owners := v.Digests(), v.Owners()
	if digests[p.Lease] == "" {
		return nil, false
	}
	digests[p.Lease] = list.Digest
	for _, owner := range owners {
		p.groupRuns = p.groupRuns || owner != p.Lease
	}
	for _, item := range requested {
		if !v.InLine(item, p.Lease) { // the view is behind
			owners[item] = p.Lease
		}
	}
	members := slices.Sorted(maps.Keys(digests))
	peers := slices.DeleteFunc(slices.Clone(members), func(m uint64) bool { return digests[m] != list.Digest })
	isSettled := now.Sub(p.Joined) >= p.Settle
	neglected := make(map[string]time.Time)
	for item, to := range Plan(list, owners, members) {
		isOrphan := owners[item] == 0
		if isOrphan && digests[to] != list.Digest {
			since, known := p.neglected[item]
			if !known {
				since = now
			}
			neglected[item] = since
			if now.Sub(since) >= p.Patience { // one rescuer per item, or a slow server would get a request from every member
				to = peers[crc32.ChecksumIEEE([]byte(item))%uint32(len(peers))]
			}
		}
		mayTake := isSettled || (isOrphan && p.groupRuns)
		if to == p.Lease && mayTake && list.Has(item) && !v.InLine(item, p.Lease) {
			items = append(items, item)
		}
	}
	p.neglected = neglected
	slices.Sort(items)
	return items, !isSettled || len(neglected) > 0
}
