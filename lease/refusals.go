package lease

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/lease/machine"
)

// Refusals counts requests for locks or leases that were rejected, or whose wait timed out. The
// leader keeps the counts in memory, and drops them when it steps down or runs out of room.
type Refusals struct {
	Count      uint64
	TimedOut   uint64    // the part of Count that had queued
	Since      time.Time // of the first one
	LastMinute uint64    // an estimate
	LastAt     time.Time
	Last       RefusedRequest
}

// RefusedRequest describes one refusal.
type RefusedRequest struct {
	Name             string // "" for a request for a lease
	Owner, Principal string
	Reason           string // as in the API
	Cap              string // "leases", "locks" or "waiters" if the principal was at that cap
}

// ReasonWaitTimeout is the reason for a *WaitTimeoutError.
const ReasonWaitTimeout = "WAIT_TIMEOUT"

// maxRefusalCounts limits each table of counts. A table that exceeds it drops half of its entries.
const maxRefusalCounts = 8192

// refusals holds the counts. It is safe for concurrent use.
type refusals struct {
	mu         sync.Mutex
	locks      map[string]*refusalCount
	principals map[principalRefusal]*refusalCount // without contention, which is normal
}

type principalRefusal struct{ principal, reason, cap string }

type refusalCount struct {
	Refusals
	minute            time.Time // the start of the current minute
	current, previous uint64    // refusals in that minute, and in the one before
}

func (c *refusalCount) add(request RefusedRequest, now time.Time) {
	if c.Count == 0 {
		c.Since, c.minute = now, now
	}
	c.advance(now)
	c.Count++
	if request.Reason == ReasonWaitTimeout {
		c.TimedOut++
	}
	c.current++
	c.LastAt, c.Last = now, request
}

func (c *refusalCount) advance(now time.Time) {
	switch age := now.Sub(c.minute); {
	case age >= 2*time.Minute:
		c.minute, c.current, c.previous = now, 0, 0
	case age >= time.Minute:
		c.minute, c.current, c.previous = c.minute.Add(time.Minute), 0, c.current
	}
}

// at returns the counts. It assumes that the previous minute's refusals were spread evenly.
func (c *refusalCount) at(now time.Time) Refusals {
	c.advance(now)
	r := c.Refusals
	if now.Sub(c.LastAt) < time.Minute {
		overlap := 1 - now.Sub(c.minute).Minutes()
		r.LastMinute = max(c.current+uint64(float64(c.previous)*overlap), 1)
	}
	return r
}

func (r *refusals) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.locks, r.principals = nil, nil
}

// add counts a refusal of a request for the named locks. It reports whether the caller must call shrink.
func (r *refusals) add(names []string, request RefusedRequest, now time.Time) (isFull bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.locks == nil {
		r.locks, r.principals = make(map[string]*refusalCount), make(map[principalRefusal]*refusalCount)
	}
	for _, name := range names {
		request.Name = name
		countOf(r.locks, name).add(request, now)
	}
	if isContention := request.Reason == string(machine.ReasonLockHeld) || request.Reason == ReasonWaitTimeout; !isContention {
		countOf(r.principals, principalRefusal{request.Principal, request.Reason, request.Cap}).add(request, now)
	}
	return max(len(r.locks), len(r.principals)) > maxRefusalCounts
}

func countOf[K comparable](table map[K]*refusalCount, key K) *refusalCount {
	c := table[key]
	if c == nil {
		c = new(refusalCount)
		table[key] = c
	}
	return c
}

// shrink makes room. It prefers to keep the locks that exist, so that a flood of other names does not
// hide the runs that a hung job has blocked.
func (r *refusals) shrink(exists func(name string) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	dropHalf(r.locks, exists)
	dropHalf(r.principals, func(principalRefusal) bool { return false })
}

// dropHalf drops the half of a full table that was refused least recently, and the preferred keys last.
func dropHalf[K comparable](table map[K]*refusalCount, isPreferred func(K) bool) {
	if len(table) <= maxRefusalCounts {
		return
	}
	type entry struct {
		key  K
		rank int64
	}
	entries := make([]entry, 0, len(table))
	for key, c := range table {
		rank := c.LastAt.UnixMicro()
		if isPreferred(key) {
			rank += 1 << 60
		}
		entries = append(entries, entry{key, rank})
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(b.rank, a.rank) })
	for _, e := range entries[maxRefusalCounts/2:] {
		delete(table, e.key)
	}
}

// ofLock returns a lock's counts, or nil.
func (r *refusals) ofLock(name string, clock clockwork.Clock) *Refusals {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.locks[name]; c != nil {
		return new(c.at(clock.Now()))
	}
	return nil
}

// Refusals returns the counts by lock, and by principal and reason. Both lists start with the most
// refusals in the last minute, and then with the latest. The second omits locks that were not free.
func (m *Manager) Refusals() (byLock, byPrincipal []Refusals) {
	r, now := &m.refusals, m.clock.Now()
	r.mu.Lock()
	for c := range maps.Values(r.locks) {
		byLock = append(byLock, c.at(now))
	}
	for c := range maps.Values(r.principals) {
		byPrincipal = append(byPrincipal, c.at(now))
	}
	r.mu.Unlock()
	busiestFirst := func(a, b Refusals) int {
		return cmp.Or(cmp.Compare(b.LastMinute, a.LastMinute), b.LastAt.Compare(a.LastAt), strings.Compare(a.Last.Name, b.Last.Name))
	}
	slices.SortFunc(byLock, busiestFirst)
	slices.SortFunc(byPrincipal, busiestFirst)
	return byLock, byPrincipal
}

// CountRefusal counts a request for locks or a lease that the server has rejected before it reached
// the manager. It ignores other operations.
func (m *Manager) CountRefusal(op Operation, reason string) {
	switch op := op.(type) {
	case *AcquireRequest:
		names := op.Names[:min(len(op.Names), m.bounds.MaxNamesPerCall)]
		m.addRefusal(names, op.Lease, RefusedRequest{Owner: op.Owner, Principal: op.Caller.Principal, Reason: reason})
	case *GrantLeaseRequest:
		m.addRefusal(nil, 0, RefusedRequest{Owner: op.Owner, Principal: op.Caller.Principal, Reason: reason})
	}
}

// countRefusal counts a failed command, if it is a refused request for locks or a lease.
func (l *loop) countRefusal(cmd machine.Command, err error) {
	request := refusalOf(err)
	if request.Reason == "" {
		return
	}
	switch cmd := cmd.(type) {
	case *machine.Acquire:
		request.Owner, request.Principal = cmd.Owner, cmd.Principal
		l.m.addRefusal(refusedNames(cmd, err), cmd.Lease, request)
	case *machine.GrantLease:
		request.Owner, request.Principal = cmd.Owner, cmd.Principal
		l.m.addRefusal(nil, 0, request)
	}
}

// refusalOf returns an error's Reason and Cap. Both are empty for an error that is part of a
// client's normal retries, or reports the end of its lease.
func refusalOf(err error) RefusedRequest {
	if r, ok := errors.AsType[*Refusal](err); ok {
		switch r.Reason {
		case machine.ReasonExhausted:
			return RefusedRequest{Reason: string(r.Reason), Cap: r.Field}
		case machine.ReasonLockHeld, machine.ReasonLimitDisagrees, machine.ReasonDeadlock, machine.ReasonDeadlockUnknown, machine.ReasonHoldLimit:
			return RefusedRequest{Reason: string(r.Reason)}
		}
	}
	if _, ok := errors.AsType[*WaitTimeoutError](err); ok {
		return RefusedRequest{Reason: ReasonWaitTimeout}
	}
	if _, ok := errors.AsType[*ExhaustedError](err); ok {
		return RefusedRequest{Reason: string(machine.ReasonExhausted)}
	}
	return RefusedRequest{}
}

// refusedNames returns the locks of a request that were not free, if that is known, or else all of them.
func refusedNames(cmd *machine.Acquire, err error) []string {
	held, ok := errors.AsType[*HeldError](err)
	if !ok || len(cmd.Names) == 1 {
		return cmd.Names
	}
	var names []string
	for _, o := range held.Explain.Obstacles {
		names = append(names, o.Name)
	}
	return names
}

// addRefusal counts a refusal. id is the request's explicit lease, which has its owner, or 0.
func (m *Manager) addRefusal(names []string, id ID, request RefusedRequest) {
	if id != 0 {
		m.store.Read(func(s *machine.Machine) { request.Owner = s.OwnerOf(id, request.Principal) })
	}
	if m.refusals.add(names, request, m.clock.Now()) {
		m.refusals.shrink(m.store.View().HasLock)
	}
	m.rejections.add(m.store.reports.expected.Load(), names, request.Reason)
	if groups := m.store.reports.groups; groups != nil {
		list := make([]int, 0, 4)
		for _, name := range names {
			list = groups.appendGroup(list, name)
		}
		for _, group := range list {
			m.observer.GroupRefused(group, request.Reason)
		}
	}
}
