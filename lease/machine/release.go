package machine

import (
	"slices"

	"github.com/distlock/distlock/fence"
)

const maxTokens = uint64(fence.MaxToken)

// abandon ends requests, and with endLease their lease.
func (m *Machine) abandon(id LeaseID, requests []RequestID, endLease bool) Result {
	if l := m.lease(id); l != nil && !m.mayAbandon(l, requests, endLease) {
		return notOwner(l, "")
	}
	// All ends come first: a lock that one of them leaves must not go to a
	// waiter that another of them takes away.
	var refusal *Refusal
	for _, req := range requests {
		if refusal = m.endRequest(id, req); refusal != nil {
			break
		}
	}
	if l := m.lease(id); l != nil && endLease && refusal == nil {
		cause := EndReleased
		if m.anothers(l) {
			cause, m.broke = EndRevoked, true
		}
		m.endLease(l, cause, "")
		m.events[len(m.events)-1].Elsewhere = m.foreign(l)
	}
	m.settle()
	return Result{Refusal: refusal}
}

// endRequest ends a request in any state. The caller has checked whose it is,
// and settles.
func (m *Machine) endRequest(id LeaseID, req RequestID) *Refusal {
	if id == 0 {
		own, ok := m.made(m.by.Principal, req)
		if !ok {
			// Not here yet, or ended: a later Acquire must be refused.
			if req != 0 && req < AnonymousRequest && m.memory.request(m.by.Principal, req) == nil {
				m.rememberRequest(req)
			}
			return nil
		}
		id = own
	}
	l := m.lease(id)
	if l == nil {
		return nil
	}
	switch a := m.acquisition(id, req); {
	case a != nil:
		m.end(l, a, false)
	case l.own():
	case !m.canEnd(l, req):
		return &Refusal{Reason: ReasonInvalid, Field: "request_id", Lease: l.id}
	default:
		m.endedUnder(l, req)
	}
	return nil
}

func (m *Machine) endWait(c *EndWait) Result {
	l := m.lease(c.Lease)
	if l != nil && !m.mayEndRequest(l, c.Request) {
		return notOwner(l, "")
	}
	switch found, ok := m.Find(m.by.Principal, c.Lease, c.Request); {
	case found.Waiting:
		m.giveBack(m.lease(found.Lease), m.acquisition(found.Lease, c.Request))
		return Result{Lease: found.Lease}
	case ok:
		return found
	case c.Lease == 0:
		return Result{Refusal: m.RequestGone(m.by.Principal, c.Request)}
	case l == nil:
		return Result{Refusal: m.LeaseGone(c.Lease)}
	case !l.own() && c.Request < AnonymousRequest && m.hasEnded(l, c.Request):
		return refuse(Refusal{Reason: ReasonRequestEnded, Lease: c.Lease})
	}
	return refuse(Refusal{Reason: ReasonRequestNotFound, Lease: c.Lease})
}

// giveBack ends an acquisition, waiting or granted, cleanly; an own lease ends
// with it.
func (m *Machine) giveBack(l *lease, a *acquisition) {
	m.end(l, a, false)
	m.settle()
}

// end is giveBack without settling. With byToken the caller knew the token but
// not the lease: then the client of the lease has lost the hold, though cleanly.
// If another principal made the lease, the hold or the wait is broken.
func (m *Machine) end(l *lease, a *acquisition, byToken bool) {
	cause, elsewhere := EndReleased, a.token != 0 && byToken
	if m.anothers(l) {
		m.broke = true
		if a.token != 0 {
			cause, elsewhere = EndForceReleased, true
		}
	}
	m.endAcquisition(l, a, cause, "")
	m.recordEnd(l, a, cause, "", elsewhere)
	m.events[len(m.events)-1].Elsewhere = elsewhere
}

// recordEnd updates the lease of an acquisition that has just ended: an own lease ends
// too, and any other remembers the request, and the hold if its client lost it.
func (m *Machine) recordEnd(l *lease, a *acquisition, cause EndCause, by string, lost bool) {
	if l.own() {
		m.dropLease(l, cause, by)
		return
	}
	if lost {
		end := Ended{Cause: cause, By: by, ByPrincipal: m.by.Principal, Reason: m.reason(), At: m.stamp, Revision: m.revision}
		l = m.recordLost(l, Lost{a.token, end})
	}
	m.endedUnder(l, a.request)
}

// reason is why a recall that has run out was made; "" for other ends.
func (m *Machine) reason() string {
	if m.ending == nil {
		return ""
	}
	return m.ending.Reason
}

func (m *Machine) release(c *Release) Result {
	if c.Request != 0 && c.Lease == 0 {
		return invalid("request_id", c.Lease)
	}
	a, l := m.findHoldAndLease(c)
	if l != nil && m.foreign(l) && !m.by.overrides(c.concerns(a)) {
		return refuse(Refusal{Reason: ReasonNotOwner, Lease: l.id, Name: c.Name, Token: c.Token})
	}
	if a != nil {
		m.end(l, a, c.Lease == 0 && m.level.releaseByTokenIsLoss(l))
		m.settle()
		return Result{}
	}
	return m.released(c, l)
}

// released answers a release of a hold that is gone: done, if it was given back
// before. l is the lease that it names, if that lives.
func (m *Machine) released(c *Release, l *lease) Result {
	if l != nil && !l.own() {
		for _, lost := range l.session.lost {
			if lost.Token == c.Token && lost.Ended.Cause != EndReleased {
				if p := m.memory.token(c.Token); m.anothers(l) && (p == nil || !m.knows(p)) {
					return Result{Refusal: m.notHeld(c, nil)}
				}
				end := lost.Ended
				end.Principal = l.principal()
				return Result{Refusal: m.notHeld(c, &end)}
			}
		}
	}
	if p := m.memory.token(c.Token); p != nil && (c.Lease == 0 || p.lease == c.Lease) && p.on(c.Name) {
		switch {
		case !m.knows(p):
			return Result{Refusal: m.notHeld(c, nil)}
		case p.cause == EndReleased:
			return Result{}
		}
		return Result{Refusal: m.notHeld(c, p.ended())}
	}
	switch {
	case l == nil:
		if p := m.memory.lease(c.Lease); p != nil && m.knows(p) {
			return Result{Refusal: m.notHeld(c, p.ended())}
		}
	case c.Request != 0 && !l.own() && !m.held(c.Token) && m.memory.token(c.Token) == nil && uint64(c.Token) <= m.minted &&
		c.Token > max(l.session.after, l.session.droppedTo) && m.hasEnded(l, c.Request):
		return Result{} // released before, so long ago that it is forgotten
	}
	return Result{Refusal: m.notHeld(c, nil)}
}

// concerns returns the locks that a release is about: all those of the hold, or
// the one that it names if there is no hold.
func (c *Release) concerns(a *acquisition) []string {
	switch {
	case a != nil:
		return a.names()
	case c.Name != "":
		return []string{c.Name}
	}
	return nil
}

func (p *past) on(name string) bool {
	return name == "" || slices.Contains(p.names, name)
}

// findHold finds the live hold that a release means, or nil.
func (m *Machine) findHold(c *Release) *acquisition {
	a := m.hold(c.Lease, c.Name, c.Token)
	if a == nil || c.Lease != 0 && c.Lease != a.lease || c.Name != "" && !slices.Contains(a.names(), c.Name) ||
		c.Request != 0 && c.Request != a.request {
		return nil
	}
	return a
}

// findHoldAndLease also returns the hold's lease, or without a hold the lease that
// the release names. Either may be nil.
func (m *Machine) findHoldAndLease(c *Release) (*acquisition, *lease) {
	if a := m.findHold(c); a != nil {
		return a, m.lease(a.lease)
	}
	return nil, m.lease(c.Lease)
}

// notHeld says why a token has no live hold, and gives the lock's state.
func (m *Machine) notHeld(c *Release, end *Ended) *Refusal {
	r := &Refusal{Reason: ReasonNotHeld, Name: c.Name, Lease: c.Lease, Token: c.Token, Ended: end}
	if p := m.memory.token(c.Token); c.Name == "" && p != nil && len(p.names) > 0 && m.knows(p) {
		r.Name = p.names[0]
	}
	if r.Name != "" {
		r.Current, _ = m.live(r.Name)
		r.Last = m.lastOn(r.Name)
		r.GrantedSince = c.Token != 0 && r.Last > c.Token
	}
	return r
}

func (m *state) lastOn(name string) fence.Token {
	if k := m.lock(name); k != nil {
		return k.last()
	}
	return m.memory.last(name)
}

func (m *Machine) forceRelease(c *ForceRelease) Result {
	list := m.heldBy(c.Name, c.Token)
	if len(list) == 0 {
		if c.Token == 0 && m.grace.left > 0 {
			return m.free(c.Name)
		}
		if p := m.memory.token(c.Token); p != nil && p.cause == EndForceReleased && p.on(c.Name) && p.who().by == c.By && p.who().byPrincipal == m.by.Principal {
			return Result{} // the caller's own repeat: the first answer was lost
		}
		return m.noneHeld(c.Name, c.Token)
	}
	if r := m.mayBreak(list, c.Name); r != nil {
		return Result{Refusal: r}
	}
	m.breakHolds(list, EndForceReleased, c.By)
	return Result{}
}

// heldBy returns the hold with a token on a lock, or every one for token 0.
func (m *state) heldBy(name string, token fence.Token) []*acquisition {
	if token == 0 {
		return m.holdersOf(name)
	}
	if a := m.holder(name, token); a != nil {
		return []*acquisition{a}
	}
	return nil
}

// noneHeld refuses a command for the holders of a lock that has none.
func (m *Machine) noneHeld(name string, token fence.Token) Result {
	var end *Ended
	if p := m.memory.token(token); p != nil && p.on(name) { // of other locks the caller may have no business with
		end = p.ended()
	}
	return Result{Refusal: m.notHeld(&Release{Name: name, Token: token}, end)}
}

func (m *state) holdersOf(name string) (list []*acquisition) {
	m.eachHolder(name, m.lock(name), func(a *acquisition) bool {
		list = append(list, a)
		return true
	})
	return list
}

// mayBreak refuses the caller who may not override others on every lock of
// every hold: a hold ends as a whole.
func (m *Machine) mayBreak(list []*acquisition, name string) *Refusal {
	for _, a := range list {
		if l := m.lease(a.lease); !m.mayEnd(l, a.names()) {
			return &Refusal{Reason: ReasonNotOwner, Lease: l.id, Name: name, Field: "force"}
		}
	}
	return nil
}

// breakHolds ends holds against their holders' will. All of them end before any
// waiter is granted.
func (m *Machine) breakHolds(list []*acquisition, cause EndCause, by string) {
	for _, a := range list {
		l := m.lease(a.lease)
		m.broke = true // whoever made the lease: this is what the command is for
		m.endHold(l, a, cause, by)
		m.recordEnd(l, a, cause, by, true)
	}
	m.settle()
}

func (m *Machine) declare(c *Declare) Result {
	if c.Name == "" {
		return invalid("name", 0)
	}
	if k := m.lock(c.Name); k != nil && k.declared {
		return refuse(Refusal{Reason: ReasonLockDeclared, Name: c.Name})
	}
	m.emitLock(EventDeclared, c.Name).ByPrincipal = m.by.Principal
	t := m.editLock(c.Name).editTraits()
	t.declared, t.created = true, m.level.created(m.revision)
	return Result{}
}

func (m *Machine) undeclare(c *Undeclare) Result {
	k := m.lock(c.Name)
	if k == nil || !k.declared {
		return refuse(Refusal{Reason: ReasonLockNotDeclared, Name: c.Name})
	}
	if r := m.mayBreak(m.holdersOf(c.Name), c.Name); r != nil {
		return Result{Refusal: r}
	}
	k = m.editLock(c.Name)
	t := k.editTraits()
	t.declared, t.created, t.clock, t.expires = false, 0, 0, 0
	m.emitLock(EventUndeclared, c.Name).ByPrincipal = m.by.Principal
	m.dropIfIdle(c.Name, k)
	m.breakHolds(m.holdersOf(c.Name), EndUndeclared, "")
	return Result{}
}

func (m *Machine) releaseClock(c *ReleaseClock) Result {
	k := m.lock(c.Name)
	if k == nil || !k.declared {
		return refuse(Refusal{Reason: ReasonLockNotDeclared, Name: c.Name})
	}
	if k.clock != c.Clock {
		return refuse(Refusal{Reason: ReasonClockDisagrees, Name: c.Name, Clock: k.clock, AskedClock: c.Clock})
	}
	if m.level.releasesNothing(c.Clock) { // no grant has clock 0, not even one from before the declaration
		return Result{}
	}
	a := m.holdAt(c.Name, c.Clock)
	if a == nil {
		return Result{} // expired or released before; the original succeeds too
	}
	l := m.lease(a.lease)
	if !m.mayEnd(l, a.names()) {
		return notOwner(l, c.Name)
	}
	m.giveBack(l, a)
	return Result{}
}

// holdAt returns the hold that got a clock of a declared lock, or nil.
func (m *Machine) holdAt(lock string, clock uint64) *acquisition {
	for _, a := range m.holdersOf(lock) {
		if a.clock(slices.Index(a.names(), lock)) == clock {
			return a
		}
	}
	return nil
}
