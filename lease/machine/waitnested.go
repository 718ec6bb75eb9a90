package machine

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock/fence"
)

// Nested locks usually share neither a lease nor an actor, so a WaitGraph finds their waits by
// scanning the queues. Only explanations use these links: they never affect a grant or a refusal.

// enclosingKey is the metadata key under which a request made under `distlock run` lists the holds of
// its enclosing runs, as hold references separated by spaces.
const enclosingKey = "distlock.enclosing"

// holdReference identifies a hold by its token and a checksum of one of its lock names. The
// checksum tells it from a hold with the same token on another cluster. The format must not
// change, because runs of other releases write it.
func holdReference(token fence.Token, name string) string {
	var sum uint16
	for _, b := range []byte(name) {
		sum = sum*31 + uint16(b)
	}
	return fmt.Sprintf("%d/%04x", token, sum)
}

// queuedWait is a waiter in the queue of a readable lock.
type queuedWait struct {
	*acquisition
	queue string
	lease *lease
}

// queuedWaits are the waiters of the readable locks, in the order of the lock names.
type queuedWaits struct {
	nested map[string][]queuedWait // by the hold references in their metadata
	all    []queuedWait
}

// queued returns the waiters of the readable locks, up to the scan limit. It scans the queues once.
func (s *graphSearch) queued() *queuedWaits {
	if s.scanned != nil {
		return s.scanned
	}
	found := &queuedWaits{nested: make(map[string][]queuedWait), all: make([]queuedWait, 0, min(s.m.queues.Len(), maxGraphScan))}
	queue, readable, left := "", false, maxGraphScan
	s.m.queues.Scan(func(e indexEntry) bool {
		if e.key != queue {
			queue, readable = e.key, s.readable(e.key)
		}
		left--
		if !readable {
			return left > 0
		}
		w, references := queuedWait{e.acq, queue, s.m.leaseOf(e.acq)}, e.acq.enclosingHolds()
		found.all = append(found.all, w)
		for _, r := range references {
			found.nested[r] = append(found.nested[r], w)
			left--
		}
		return left > 0
	})
	s.scanned = found
	return found
}

// enclosingHolds returns the references in a request's enclosingKey entry.
func (a *acquisition) enclosingHolds() []string {
	for _, entry := range a.metadata {
		if entry.Key == enclosingKey {
			return strings.Fields(entry.Value)
		}
	}
	return nil
}

// addNestedWaits adds the waiters that name hold a as enclosing them. Those of other principals
// do not count, so that they cannot shift the blame for the hold.
func (s *graphSearch) addNestedWaits(n *WaitNode, a *acquisition) {
	for _, name := range a.names() {
		for _, w := range s.queued().nested[holdReference(a.token, name)] {
			if !n.Truncated && w.lease.principal() == n.Principal {
				s.addWait(n, w.acquisition)
			}
		}
	}
}

// inferWaits adds the waiters that only their owner links to hold a. One owner may stand for many
// threads or processes, so it leaves out what looks like concurrent work.
func (s *graphSearch) inferWaits(n *WaitNode, a *acquisition) {
	var candidates []queuedWait // at most one per queue
	for _, w := range s.queued().all {
		if !mayBeNested(w, n, a) {
			continue
		}
		isKnown := func(c queuedWait) bool { return c.queue == w.queue || c.position == w.position }
		if slices.ContainsFunc(candidates, isKnown) {
			continue
		}
		if len(candidates) == maxGraphEdges { // so many waits say nothing about one hold
			return
		}
		candidates = append(candidates, w)
	}
	for _, w := range candidates {
		if !s.competesWithOwner(w, n, a) {
			s.addWait(n, w.acquisition)
		}
	}
	n.WaitsInferred = len(n.Waits) > 0
}

// mayBeNested reports whether the thread of work that has hold a, with node n, may have made request w.
func mayBeNested(w queuedWait, n *WaitNode, a *acquisition) bool {
	if n.Owner == "" || !w.lease.belongsTo(n) {
		return false
	}
	afterGrant := w.position > a.position && w.since >= a.since
	return afterGrant && !haveDifferentActors(a, w.acquisition) && !isUnderOtherRuns(w.acquisition, a)
}

// isUnderOtherRuns reports whether request w names enclosing runs that are not those of hold a.
func isUnderOtherRuns(w, a *acquisition) bool {
	runs := w.enclosingHolds()
	return len(runs) > 0 && !slices.Equal(runs, a.enclosingHolds())
}

// competesWithOwner reports whether w waits for a readable lock that its own owner holds. That is
// how the threads of a process, or the members of a fleet, take turns.
func (s *graphSearch) competesWithOwner(w queuedWait, n *WaitNode, a *acquisition) bool {
	sameOwner := func(h *acquisition) bool { return s.m.leaseOf(h).belongsTo(n) }
	return slices.ContainsFunc(w.names(), func(name string) bool {
		held := slices.Contains(a.names(), name) || slices.ContainsFunc(s.m.firstHolders(name), sameOwner)
		return held && s.readable(name)
	})
}

// belongsTo reports whether a lease has the owner and principal of a node.
func (l *lease) belongsTo(n *WaitNode) bool {
	return l.owner() == n.Owner && l.principal() == n.Principal
}

func haveDifferentActors(a, b *acquisition) bool {
	return a.actor != "" && b.actor != "" && a.actor != b.actor
}
