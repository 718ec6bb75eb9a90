package machine

import (
	"slices"

	"github.com/distlock/distlock/fence"
)

func (m *Machine) grantLease(c *GrantLease) Result {
	if c.TTL <= 0 {
		return invalid("ttl", 0)
	}
	if c.Request != 0 {
		if id, ok := m.made(m.by.Principal, c.Request); ok {
			l := m.lease(id)
			if l.own() || l.terms != m.terms.of(leaseTerms{c.Owner, c.TTL, l.principal()}) || !slices.Equal(l.session.metadata, c.Metadata) {
				return refuse(Refusal{Reason: ReasonRequestMismatch, Lease: l.id})
			}
			m.unmark(l.id)
			return Result{Lease: l.id}
		}
		if end := m.memory.request(m.by.Principal, c.Request); end != nil {
			return refuse(Refusal{Reason: ReasonRequestEnded, Lease: end.lease, Ended: end.ended()})
		}
	}
	if r := m.capped(true, false); r != nil {
		if c.Request != 0 && c.Request < AnonymousRequest {
			m.rememberRequest(c.Request)
		}
		return refuse(*r)
	}
	l := &lease{terms: m.terms.of(leaseTerms{c.Owner, c.TTL, m.by.Principal}), session: &session{
		request: c.Request, metadata: c.Metadata, after: fence.Token(m.minted),
	}}
	m.makeLease(l)
	m.leases.Set(l.id, l)
	return Result{Lease: l.id}
}

// makeLease gives a lease its id. The caller enters it in the table; an own
// lease together with its acquisition.
func (m *Machine) makeLease(l *lease) {
	m.leaseIDs++
	l.id, l.since = LeaseID(m.leaseIDs), m.stamp
	m.index(l)
	m.countLease(l, 1)
	m.noteTTL(l.ttl())
	m.emitLease(EventLeaseGranted, l).TTL = l.ttl()
}

func (m *Machine) revokeLease(c *RevokeLease) Result {
	l := m.lease(c.Lease)
	if l == nil {
		if end := m.memory.lease(c.Lease); end != nil && end.cause == EndRevoked && m.knows(end) {
			return Result{Lease: c.Lease}
		}
		return Result{Refusal: m.LeaseGone(c.Lease)}
	}
	if !m.mayEndLease(l) {
		return notOwner(l, "")
	}
	m.broke = m.anothers(l) || unclaimed(l.principal())
	m.endLease(l, EndRevoked, c.By)
	m.settle()
	return Result{Lease: c.Lease}
}

func (m *Machine) expireLeases(c *ExpireLeases, term uint64) Result {
	if c.Term != term {
		return Result{}
	}
	// All ends come first: a lock that one of them leaves must not go to a
	// waiter that another of them takes away.
	for _, id := range c.Leases {
		if l := m.lease(id); l != nil {
			m.endLease(l, EndExpired, "")
		}
	}
	m.settle()
	return Result{}
}

// LeaseGone returns the refusal for a lease that is not live, with what is
// remembered of it.
func (m *Machine) LeaseGone(id LeaseID) *Refusal {
	if end := m.memory.lease(id); end != nil {
		return &Refusal{Reason: ReasonLeaseEnded, Lease: id, Token: end.token, Ended: end.ended()}
	}
	return &Refusal{Reason: ReasonLeaseNotFound, Lease: id}
}

// endLease ends a lease with everything under it. The caller settles.
func (m *Machine) endLease(l *lease, cause EndCause, by string) {
	for _, a := range m.ofLease(l) {
		m.endAcquisition(l, a, cause, by)
	}
	m.dropLease(l, cause, by)
}

// endAcquisition ends a wait or a hold. The caller settles.
func (m *Machine) endAcquisition(l *lease, a *acquisition, cause EndCause, by string) {
	if a.token == 0 {
		m.leaveQueues(l, a, cause, by)
	} else {
		m.endHold(l, a, cause, by)
	}
}

// dropLease takes a lease, whose acquisitions have ended, out of the tables.
func (m *Machine) dropLease(l *lease, cause EndCause, by string) {
	m.leases.Delete(l.id)
	m.unmark(l.id)
	if !l.own() {
		m.dropSpans(l.id, &session{spans: l.session.spans}, AnonymousRequest)
	}
	m.unindex(l)
	m.countLease(l, -1)
	m.setCause(m.emitLease(EventLeaseEnded, l), cause, by)
	end := past{revision: m.revision, lease: l.id, leaseEnd: true, cause: cause, parties: m.partiesOf(l, by), at: m.stamp}
	if request := l.request(); request < AnonymousRequest {
		end.request = request
	}
	if l.own() {
		end.token, end.names = l.acq.token, l.acq.names()
	}
	m.remember(&end)
}

func (m *Machine) setSession(l *lease, s *session) *lease {
	fresh := *l
	fresh.session = s
	m.leases.Set(l.id, &fresh)
	return &fresh
}

// recordLost records on a live lease a hold that its client did not release. It returns
// the lease's new record.
func (m *Machine) recordLost(l *lease, lost Lost) *lease {
	s := *l.session
	if len(s.lost) == maxLost {
		m.level.countDropped(&s, s.lost[0].Token)
		s.lost = s.lost[1:]
	}
	s.lost = append(slices.Clip(s.lost), lost) // a copy: a view may have the old list
	return m.setSession(l, &s)
}

// Losses returns the latest losses under a live lease, at most 64, oldest
// first, and the count of all. Nobody may change the list.
func (m *state) Losses(id LeaseID) ([]Lost, uint64) {
	l := m.lease(id)
	if l == nil || l.own() {
		return nil, 0
	}
	return l.session.lost, l.session.dropped + uint64(len(l.session.lost))
}
