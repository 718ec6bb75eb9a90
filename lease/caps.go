package lease

import (
	"cmp"
	"slices"
	"strings"

	"github.com/distlock/distlock/lease/machine"
)

// CapReached describes a principal that is at one of its caps, or was refused for it in the last minute.
type CapReached struct {
	Principal  string
	Of         string // "leases" or "waiters"
	Used, Most int
	Owners     []OwnerUsage // those that use the most
	Refused    uint64       // see Refusals
}

// OwnerUsage is an owner's part of a principal's leases or waiters.
type OwnerUsage struct {
	Owner string
	Used  int
}

const (
	maxCapsReached = 16
	maxCapOwners   = 3
)

type capKey struct{ principal, of string }

// CapsReached returns some of the principals that are at a cap, those with the most refusals first.
// It reads every lease, but from a view, so it does not block writers.
func (m *Manager) CapsReached(capsOf func(principal string) machine.Caps) (list []CapReached) {
	view := m.store.View()
	used := make(map[capKey]int)
	view.EachUsage(func(principal, _ string, waiters int) {
		used[capKey{principal, "leases"}]++
		used[capKey{principal, "waiters"}] += waiters
	})
	refused := make(map[capKey]Refusals)
	_, byPrincipal := m.Refusals()
	for _, r := range byPrincipal {
		if key := (capKey{r.Last.Principal, r.Last.Cap}); key.of != "" {
			refused[key] = r
			used[key] += 0 // it may have no lease at this moment
		}
	}
	for key, n := range used {
		caps := capsOf(key.principal)
		most := int(caps.Leases)
		if key.of == "waiters" {
			most = int(caps.Waiters)
		}
		hasCap := most > 0 && key.principal != ""
		if hasCap && (n >= most || refused[key].LastMinute > 0) {
			list = append(list, CapReached{Principal: key.principal, Of: key.of, Used: n, Most: most, Refused: refused[key].Count})
		}
	}
	slices.SortFunc(list, func(a, b CapReached) int {
		return cmp.Or(cmp.Compare(b.Refused, a.Refused), strings.Compare(a.Principal, b.Principal), strings.Compare(a.Of, b.Of))
	})
	list = list[:min(len(list), maxCapsReached)]
	for i := range list {
		list[i].Owners = topOwners(view, &list[i])
	}
	return list
}

func topOwners(view *machine.View, c *CapReached) (owners []OwnerUsage) {
	used := make(map[string]int)
	view.EachUsage(func(principal, owner string, waiters int) {
		switch {
		case principal != c.Principal:
		case c.Of == "leases":
			used[owner]++
		case waiters > 0:
			used[owner] += waiters
		}
	})
	for owner, n := range used {
		owners = append(owners, OwnerUsage{owner, n})
	}
	slices.SortFunc(owners, func(a, b OwnerUsage) int {
		return cmp.Or(cmp.Compare(b.Used, a.Used), strings.Compare(a.Owner, b.Owner))
	})
	return slices.Clone(owners[:min(len(owners), maxCapOwners)])
}
