package machine

import (
	"fmt"
	"slices"
	"strings"
)

// The steps may take minutes for a large lease, so what other clients depend on is freed out of turn:
//
//   - The end of a lease frees its membership in a group of workers.
//   - An Acquire frees the locks that it names.
//   - A step begins with the locks that have waiters.
//
// None of this applies to a postponed lease.

const (
	// maxSearched limits the holders of one lock that a command examines, and likewise its waiters.
	// A step also ends its search after this many.
	maxSearched = 4096

	// minSearched replaces maxSearched once the requests of a batch have examined that many.
	minSearched = 128

	// minFreedOnDemand is how many holds and waits an Acquire may free on each lock, even if its batch has used up its budget.
	minFreedOnDemand = 16
)

// freeOnDemand frees what ended leases have left on the locks of a request, and grants the waiters that are ahead of it.
func (m *Machine) freeOnDemand(names []string) {
	if m.ending.Len() == 0 || !m.level.freesWantedFirst() {
		return
	}
	for _, name := range names {
		left := m.leftoversOn(name, max(maxSearched-m.searched, minSearched))
		m.searched += left.examined
		for i, a := range left.list {
			if i >= minFreedOnDemand && m.budget <= 0 {
				break
			}
			m.budget -= m.freeOne(a)
		}
	}
	m.settle()
}

// freeAwaited frees up to about n locks that live leases wait for, and returns their number. Its search
// continues where the previous one stopped. The caller must call settle.
func (m *Machine) freeAwaited(n int) (freed int) {
	if !m.level.freesWantedFirst() {
		return 0
	}
	from, examined := m.searchFrom, 0
	m.searchFrom = "" // unless the search stops early
	m.AscendAwaited(from, func(name string) bool {
		if examined >= maxSearched {
			m.searchFrom = name
			return false
		}
		left := m.leftoversOn(name, maxSearched)
		examined += left.examined
		if !left.hasOtherWaiter {
			return true
		}
		for _, a := range left.list {
			if freed >= n {
				m.searchFrom = name
				return false
			}
			freed += m.freeOne(a)
		}
		return true
	})
	return freed
}

// leftovers is what the leases that are being freed have on one lock.
type leftovers struct {
	list           []*acquisition // their waits that may delay a grant, and then their holds
	hasOtherWaiter bool
	examined       int // the cost of the search
}

// leftoversOn examines up to n waiters and n holders of a lock.
func (m *state) leftoversOn(name string, n int) (left leftovers) {
	k := m.lock(name)
	if k == nil {
		return left
	}
	for a := range entries(m.queues, name) {
		left.examined++
		isLeftover := m.isFreeing(a.lease)
		if isLeftover {
			left.list = append(left.list, a)
		}
		blocksTheRest := !isLeftover && a.mode == Exclusive && !m.isBarred(a)
		if blocksTheRest || left.examined == n {
			break
		}
	}
	left.hasOtherWaiter = int(k.waiters) > len(left.list)
	limit := left.examined + n
	m.eachHolder(name, k, func(a *acquisition) bool {
		left.examined++
		if m.isFreeing(a.lease) {
			left.list = append(left.list, a)
		}
		return left.examined < limit
	})
	return left
}

// isOnlyLeftovers reports whether an Acquire will free all holders and waiters of a lock, and find no delay.
func (m *state) isOnlyLeftovers(name string, k *lock) bool {
	if k == nil || k.delays > 0 || k.closures > 0 || k.holders+k.waiters > minFreedOnDemand || !m.level.freesWantedFirst() {
		return false
	}
	left := m.leftoversOn(name, minSearched)
	for _, a := range left.list {
		if a.delay > 0 {
			return false
		}
	}
	return len(left.list) == int(k.holders+k.waiters)
}

// freeOne removes a hold or a wait of an ending lease, and returns the number of its locks. The caller must call settle.
func (m *Machine) freeOne(a *acquisition) int {
	m.freeAll(m.leaseOf(a), []*acquisition{a})
	return len(a.names())
}

// maxMemberships is how many membership locks a worker has while it changes its list.
const maxMemberships = 2

// membershipsOf returns the holds by which a lease belongs to a group that divides items; package division
// defines their names. While a dead worker is still a member, its successor takes healthy workers' items instead of its.
func (m *state) membershipsOf(l *lease) []*acquisition {
	if !m.level.freesWantedFirst() {
		return nil
	}
	for _, name := range m.firstNames(l, maxMemberships+1) {
		group, _, isItem := strings.Cut(name, "/items/")
		prefix := fmt.Sprintf("%s/workers/%d/", group, l.id)
		if isItem { // the item's own name lacks the prefix, so the lease keeps a hold or a wait
			return m.firstHoldsWithPrefix(l, prefix)
		}
	}
	return nil
}

// firstHoldsWithPrefix returns a lease's holds of a single lock, among the first maxMemberships locks with a prefix.
func (m *state) firstHoldsWithPrefix(l *lease, prefix string) (list []*acquisition) {
	examined := 0
	m.locks.Ascend(prefix, func(name string, k *lock) bool {
		if examined == maxMemberships || !strings.HasPrefix(name, prefix) {
			return false
		}
		examined++
		if a := k.sole; a != nil && a.lease == l.id && len(a.names()) == 1 {
			list = append(list, a)
		}
		return true
	})
	return list
}

func (m *state) writeSearch(w *writer) {
	writeTable(w, 1, slices.Values([]string{m.searchFrom}), (*encoder).string)
}

func (m *Machine) readSearch(r *reader) {
	records := 0
	r.table(func(d *decoder) {
		m.searchFrom = d.string()
		records++
	})
	if r.err == nil && records != 1 {
		r.err = corrupt("invalid search position")
	}
}
