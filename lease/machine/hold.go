package machine

import (
	"slices"

	"github.com/distlock/distlock/fence"
)

// note has what few holds have, by token in a table of its own: the records of
// all others stay small. It is replaced, never changed.
type note struct {
	lease    LeaseID     // whose hold it is
	recall   *Recalled   // nil for none
	revision uint64      // of metadata; 0 while it is that of the grant
	replaced uint64      // the revision before it, by which a repeat of the change is known
	metadata []Meta      // once it was changed
	handedBy fence.Token // the hold that was handed over to this one
}

func (m *state) note(token fence.Token) note {
	n, _ := m.notes.Get(token)
	return n
}

// metadataOf returns the present metadata of a hold.
func (n *note) metadataOf(a *acquisition) []Meta {
	if n.revision != 0 {
		return n.metadata
	}
	return a.metadata
}

func (m *Machine) setMetadata(c *SetMetadata) Result {
	which := &Release{Lease: c.Lease, Name: c.Name, Token: c.Token}
	a, l := m.findHoldAndLease(which)
	if l != nil && m.foreign(l) { // Force ends what others have, and never changes it
		return refuse(Refusal{Reason: ReasonNotOwner, Lease: l.id, Name: c.Name, Token: c.Token})
	}
	if a == nil {
		gone := m.released(which, l)
		if gone.Refusal == nil {
			gone.Refusal = m.notHeld(which, &Ended{Cause: EndReleased})
		}
		return gone
	}
	n := m.note(a.token)
	switch {
	case n.revision != 0 && n.replaced == c.Replaces && slices.Equal(n.metadata, c.Metadata): // a repeat
		return Result{Revision: n.revision}
	case n.revision != c.Replaces:
		return refuse(Refusal{Reason: ReasonRevisionDisagrees, Lease: l.id, Name: a.names()[0], Token: a.token, Clock: n.revision, AskedClock: c.Replaces})
	}
	// Also when nothing changes: or an older call that names the same revision, and
	// arrives late, would undo this one.
	n.lease, n.metadata, n.replaced = l.id, c.Metadata, n.revision
	m.emitAcquisition(EventChanged, l, a).ByPrincipal = m.by.Principal
	n.revision = m.revision
	m.notes.Set(a.token, n)
	return Result{Revision: n.revision}
}

func (m *Machine) recall(c *Recall) Result {
	if c.Within < 0 {
		return invalid("within", 0)
	}
	list := m.heldBy(c.Name, c.Token)
	if len(list) == 0 {
		return m.noneHeld(c.Name, c.Token)
	}
	if r := m.mayBreak(list, c.Name); r != nil {
		return Result{Refusal: r}
	}
	for _, a := range list {
		m.broke = m.broke || m.anothers(m.lease(a.lease)) // for the audit: it ends, one way or another
		n := m.note(a.token)
		r := &Recalled{ID: m.revision + 1, Within: c.Within, By: c.By, ByPrincipal: m.by.Principal, Reason: c.Reason, To: c.To}
		if n.recall != nil { // its time only becomes shorter, so that an old mark still holds
			r.Within, r.Left = min(r.Within, n.recall.Within), n.recall.Left
		}
		n.lease, n.recall = a.lease, r
		m.notes.Set(a.token, n)
		e := m.emitAcquisition(EventRecalled, m.lease(a.lease), a)
		e.By, e.ByPrincipal, e.Recall = c.By, m.by.Principal, r
	}
	return Result{}
}

func (m *Machine) endRecall(c *EndRecall, term uint64) Result {
	n := m.note(c.Token)
	a := m.hold(n.lease, "", c.Token)
	if c.Term != term || a == nil || n.recall == nil || n.recall.ID != c.Recall {
		return Result{}
	}
	m.ending, m.by = n.recall, &Caller{Principal: n.recall.ByPrincipal} // who recalled it ends it
	m.breakHolds([]*acquisition{a}, EndRecalled, n.recall.By)
	return Result{}
}

// EachRecall calls fn for every recalled hold, with its lease, whether that was
// made with the hold, and its TTL, until fn returns false.
func (m *state) EachRecall(fn func(id LeaseID, own bool, ttl Duration, token fence.Token, r *Recalled) bool) {
	m.notes.Scan(func(token fence.Token, n note) bool {
		if n.recall == nil {
			return true
		}
		l := m.lease(n.lease)
		return fn(l.id, l.own(), l.ttl(), token, n.recall)
	})
}

// WaitersFor returns the requests of a lease that wait for a lock of the hold with
// a token, in order of arrival.
func (m *Machine) WaitersFor(c *Release, id LeaseID) (list []RequestID) {
	a, l := m.findHold(c), m.lease(id)
	if a == nil || l == nil {
		return nil
	}
	for _, w := range m.ofLease(l) {
		if w.token == 0 && w.wants(a) {
			list = append(list, w.request)
		}
	}
	return list
}

// wants reports whether two acquisitions have a lock in common.
func (a *acquisition) wants(b *acquisition) bool {
	return slices.ContainsFunc(a.names(), func(name string) bool { return slices.Contains(b.names(), name) })
}

func (m *Machine) handOver(c *HandOver) Result {
	if c.To == 0 {
		return invalid("to_lease_id", 0)
	}
	a := m.findHold(&c.Release)
	if a == nil || c.Request != 0 && c.Lease == 0 {
		return m.release(&c.Release) // the repeat of one that was done, or a refusal
	}
	l := m.lease(a.lease)
	if m.foreign(l) || m.anothers(l) { // that would break the hold: a lock-delay may follow
		return refuse(Refusal{Reason: ReasonNotOwner, Lease: l.id, Name: c.Name, Token: c.Token})
	}
	if m.minted >= maxTokens {
		return refuse(Refusal{Reason: ReasonTokensExhausted, Name: a.names()[0]})
	}
	refusal := &Refusal{Reason: ReasonNotWaiting, Lease: c.To, Name: a.names()[0], Token: a.token}
	for _, req := range c.Waiters {
		w := m.acquisition(c.To, req)
		if w == nil || w.token != 0 || !w.wants(a) {
			continue
		}
		r := m.unfit(a, w)
		if r == nil {
			m.end(l, a, c.Lease == 0)
			m.grantNext(w)
			m.events[len(m.events)-1].HandedBy = a.token
			m.notes.Set(fence.Token(m.minted), note{lease: w.lease, handedBy: a.token})
			m.dirty = append(m.dirty, w.names()...) // those behind it, where it was first
			m.settle()
			return Result{}
		}
		if refusal.Reason == ReasonNotWaiting {
			refusal = r
		}
	}
	return Result{Refusal: refusal}
}

// unfit says why a waiter cannot be granted in the place of a hold; nil when it
// can.
func (m *Machine) unfit(a, w *acquisition) *Refusal {
	var held []string
	for _, name := range w.names() {
		k := m.lock(name)
		if slices.Contains(a.names(), name) {
			k = k.without(a)
		} else if m.head(name) != w {
			held = append(held, name)
			continue
		}
		if !k.admits(w.mode, w.limit, w.permits) || m.graceOf(name) > 0 {
			held = append(held, name)
		}
	}
	if held != nil {
		r := &Refusal{Reason: ReasonLockHeld, Name: held[0], Lease: w.lease, Explain: m.obstacles(held, w.mode, w.limit, w.permits, w.place)}
		r.Current, _ = m.live(r.Name)
		return r
	}
	switch circle, known := m.crossed(a, w); {
	case circle != nil:
		return &Refusal{Reason: ReasonDeadlock, Name: circle[0].Name, Lease: w.lease, Circle: circle}
	case !known:
		return &Refusal{Reason: ReasonDeadlockUnknown, Name: a.names()[0], Lease: w.lease}
	}
	return nil
}

// without is the lock as it will be when a hold on it has ended.
func (k *lock) without(a *acquisition) *lock {
	left := *k
	left.sole = nil
	left.holders--
	if a.mode == Shared {
		left.share(-1, k.limit, -a.more())
	}
	return &left
}
