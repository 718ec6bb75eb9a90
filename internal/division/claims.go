package division

import (
	"hash/crc32"
	"maps"
	"slices"
	"time"
)

// Planner chooses the items that one member requests. It remembers what a single view cannot show.
type Planner struct {
	Lease uint64
	// StartAt is when the member may take the first items of a new group. Until then, more members can join without causing moves.
	StartAt time.Time
	// SettledAt is when it may take items from other members. Until then, it can inherit those of the worker that it
	// replaces, and costs the group nothing if it crashes.
	SettledAt time.Time
	// RescueAfter is how long an item may wait for its planned owner, which may be dead, or may not list it.
	RescueAfter time.Duration

	groupRuns bool                 // another member has had an item
	loads     map[uint64]int       // of each member, at the previous step
	waiting   map[string]time.Time // the items without an owner, and since when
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
	if !p.groupRuns && now.Before(p.StartAt) {
		return nil, true
	}
	for _, item := range requested {
		if !v.InLine(item, p.Lease) { // the view is behind
			owners[item] = p.Lease
		}
	}
	members := slices.Sorted(maps.Keys(digests))
	peers := slices.DeleteFunc(slices.Clone(members), func(m uint64) bool { return digests[m] != list.Digest })
	plan := Plan(list, owners, members)
	rescues := p.rescues(plan, owners, peers, now)
	isSettled := !now.Before(p.SettledAt)
	for item, to := range plan {
		isMine := to == p.Lease || rescues[item]
		mayTake := isSettled || owners[item] == 0
		if isMine && mayTake && list.Has(item) && !v.InLine(item, p.Lease) {
			items = append(items, item)
		}
	}
	for _, item := range p.reclaims(v, peers) {
		if isSettled && list.Has(item) && !v.InLine(item, p.Lease) {
			items = append(items, item)
		}
	}
	slices.Sort(items)
	return slices.Compact(items), !isSettled || len(p.waiting) > 0
}

// reclaims returns the items that this member should take out of a crash loop, in which each process inherits them
// from the last. After two expiries, an item goes to one of the peers that joined before its last holder.
func (p *Planner) reclaims(v *View, peers []uint64) (items []string) {
	for item, e := range v.expiries {
		older, _ := slices.BinarySearch(peers, e.lease)
		if e.count >= 2 && older > 0 && peers[crc32.ChecksumIEEE([]byte(item))%uint32(older)] == p.Lease {
			items = append(items, item)
		}
	}
	return items
}

// rescues returns the items that have waited too long for their planned owners, and that this member should take instead.
// peers are the members with its list. They take turns, because a slow server must not get a request from each, and any may be dead.
func (p *Planner) rescues(plan, owners map[string]uint64, peers []uint64, now time.Time) map[string]bool {
	loads := make(map[uint64]int)
	for _, owner := range owners {
		loads[owner]++
	}
	rescuers := slices.DeleteFunc(slices.Clone(peers), func(m uint64) bool { return loads[m] == 0 })
	if len(rescuers) == 0 {
		rescuers = peers
	}
	rescues, waiting := make(map[string]bool), make(map[string]time.Time)
	for item, to := range plan {
		if owners[item] != 0 {
			continue
		}
		since, wasWaiting := p.waiting[item]
		isCatchingUp := loads[to] > p.loads[to] && slices.Contains(peers, to)
		if !wasWaiting || isCatchingUp {
			since = now
		}
		waiting[item] = since
		if turn := uint64(now.Sub(since) / p.RescueAfter); turn > 0 {
			position := uint64(crc32.ChecksumIEEE([]byte(item))) + turn - 1
			rescues[item] = rescuers[position%uint64(len(rescuers))] == p.Lease
		}
	}
	p.loads, p.waiting = loads, waiting
	return rescues
}
