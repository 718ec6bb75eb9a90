package machine

import (
	"slices"
	"strings"
)

// Caller says who asks for a command. The zero value is nobody in particular.
// (Level 5; below it the machine does not look at it.)
type Caller struct {
	// Principal is who calls, as the server has found out: "cert:alice",
	// "token:ci", Anonymous; "" when nobody has asked.
	Principal string
	// Force names the locks on which the caller may end what others have. It is
	// kept, and shared between commands: nobody may change it.
	Force []Pattern
	// Caps are those of the principal.
	Caps Caps
	// Apart leaves what anonymous clients have to these, as what any other principal
	// has: there is a policy. Without it that is everybody's. (Level 7; below it commands
	// do not look at it, and the server asks Foreign before.)
	Apart bool
}

// noCaller is the caller of commands that have none. It is never modified.
var noCaller Caller

// Anonymous is the principal of a caller that has not said who it is.
const Anonymous = "anonymous"

// Pattern stands for one lock, or with Prefix for all locks whose names begin
// with Name: "" with Prefix is everything.
type Pattern struct {
	Name   string
	Prefix bool
}

// Matches reports whether the pattern stands for a lock.
func (p Pattern) Matches(name string) bool {
	if p.Prefix {
		return strings.HasPrefix(name, p.Name)
	}
	return name == p.Name
}

// CallerOf returns the caller of a command, for reading or changing; nil for a
// command that has none.
func CallerOf(c Command) *Caller { return c.caller() }

func (c *Caller) caller() *Caller { return c }

func (c *Caller) known() bool {
	return c.Principal != "" || len(c.Force) > 0 || c.Caps != Caps{}
}

// overrides reports whether the caller may override others on every one of the
// locks. No locks at all take a pattern for everything.
func (c *Caller) overrides(names []string) bool {
	for _, name := range names {
		if !slices.ContainsFunc(c.Force, func(p Pattern) bool { return p.Matches(name) }) {
			return false
		}
	}
	return len(names) > 0 || slices.Contains(c.Force, Pattern{Prefix: true})
}

// Owns reports whether a caller may use a lease in its own right: it made the lease, or
// nobody in particular did, or it is gone. The manager asks for renewals, which are not
// commands.
func (m *state) Owns(by *Caller, id LeaseID) bool {
	l := m.lease(id)
	return l == nil || l.usableBy(by)
}

// Foreign refuses a caller who is not anonymous what anonymous clients have, as
// commands refuse what any other principal has: unless the caller overrides others
// on every lock concerned. Below level 7 commands take what is unclaimed for everybody's,
// so where there is a policy the server asks here first.
//
// It is about the hold or the request that which names, or about all that its
// lease has. Without a lease it is about the hold with a token on a lock, or about
// all holds on it.
func (m *Machine) Foreign(by *Caller, which *Release) *Refusal {
	refused := func(id LeaseID, names []string) *Refusal {
		if l := m.lease(id); l == nil || !unclaimed(l.principal()) || by.overrides(names) {
			return nil
		}
		return &Refusal{Reason: ReasonNotOwner, Lease: id, Name: which.Name, Token: which.Token}
	}
	if which.Lease == 0 {
		for _, a := range m.heldBy(which.Name, which.Token) {
			if r := refused(a.lease, a.names()); r != nil {
				return r
			}
		}
		return nil
	}
	l := m.lease(which.Lease)
	if l == nil || !unclaimed(l.principal()) {
		return nil
	}
	var names []string
	switch {
	case which.Token != 0:
		names = which.concerns(m.findHold(which))
	case which.Request != 0:
		names = which.concerns(m.acquisition(l.id, which.Request))
	default:
		names = m.namesOf(l)
	}
	return refused(l.id, names)
}

// namesOf returns the locks that a lease holds or waits for.
func (m *Machine) namesOf(l *lease) (names []string) {
	m.eachOf(l, func(a *acquisition) bool {
		names = append(names, a.names()...)
		return true
	})
	return names
}

// unclaimed reports whether something was made without a principal, or by somebody
// who did not say who he is. It is everybody's, but for callers with Apart.
func unclaimed(principal string) bool { return principal == "" || principal == Anonymous }

func (l *lease) usableBy(by *Caller) bool {
	p := l.principal()
	return p == by.Principal || unclaimed(p) && (!by.Apart || unclaimed(by.Principal))
}

// anothers reports whether somebody else than the caller made a lease. Whoever
// ends it, or a hold under it, breaks it.
func (m *Machine) anothers(l *lease) bool {
	p := l.principal()
	return p != "" && p != m.by.Principal
}

// knows reports whether the caller may learn how something ended. That changes the
// answer and no state, so what anonymous clients had is theirs here too. Where there is
// no policy, everybody overrides others.
func (m *Machine) knows(p *past) bool {
	w := p.who()
	return unclaimed(w.principal) && unclaimed(m.by.Principal) || w.principal == m.by.Principal || w.byPrincipal == m.by.Principal || m.by.overrides(p.names)
}

// foreign reports whether a lease belongs to another than the caller.
func (m *Machine) foreign(l *lease) bool { return !l.usableBy(m.by) }

// mayEnd reports whether the caller may end what a lease has on some locks.
func (m *Machine) mayEnd(l *lease, names []string) bool {
	return !m.foreign(l) || m.by.overrides(names)
}

// mayEndRequest reports whether the caller may end a request under a lease.
func (m *Machine) mayEndRequest(l *lease, req RequestID) bool {
	var names []string
	if a := m.acquisition(l.id, req); a != nil {
		names = a.names()
	}
	return m.mayEnd(l, names)
}

// mayEndLease reports whether the caller may end a lease with everything under
// it.
func (m *Machine) mayEndLease(l *lease) bool {
	return !m.foreign(l) || m.by.overrides(m.namesOf(l))
}

// mayAbandon reports whether the caller may end requests under a lease, and with
// endLease the lease itself.
func (m *Machine) mayAbandon(l *lease, requests []RequestID, endLease bool) bool {
	if endLease && !m.mayEndLease(l) {
		return false
	}
	return !slices.ContainsFunc(requests, func(req RequestID) bool { return !m.mayEndRequest(l, req) })
}

func notOwner(l *lease, name string) Result {
	return refuse(Refusal{Reason: ReasonNotOwner, Lease: l.id, Name: name})
}

// Requests are told apart by the principal that made them, so two principals
// with the same random id do not meet. That happens only on purpose, so the
// usual index is by id alone, and another has the rest.

// index enters the request that made a lease.
func (m *Machine) index(l *lease) {
	req := l.request()
	if req == 0 {
		return
	}
	if _, taken := m.requests[req]; !taken {
		m.requests[req] = l.id
		return
	}
	if m.sameIDs == nil {
		m.sameIDs = make(map[requestOf]LeaseID)
	}
	m.sameIDs[requestOf{principal: l.principal(), request: req}] = l.id
}

// unindex is the reverse of index.
func (m *Machine) unindex(l *lease) {
	req := l.request()
	if m.requests[req] == l.id {
		delete(m.requests, req)
		return
	}
	delete(m.sameIDs, requestOf{principal: l.principal(), request: req})
}

// made returns the live lease that a principal's request made. A request made
// without a principal is found by every principal that has not used its id: its
// repeat may come when the level has risen.
func (m *Machine) made(principal string, req RequestID) (LeaseID, bool) {
	first, ok := m.requests[req]
	if !ok && len(m.sameIDs) == 0 {
		return 0, false
	}
	for _, p := range [2]string{principal, ""} {
		if ok && m.lease(first).principal() == p {
			return first, true
		}
		if id, found := m.sameIDs[requestOf{principal: p, request: req}]; found {
			return id, true
		}
		if m.memory.requestOf(requestOf{principal: p, request: req}) != nil {
			break
		}
	}
	return 0, false
}
