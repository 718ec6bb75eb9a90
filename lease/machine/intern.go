package machine

import "strings"

// Many leases have the same terms, and many tombstones the same parties, so they share one copy. Its strings are
// cloned, because those of a command may be part of a larger buffer.
//
// Package unique would do this, but it reads weak pointers. The garbage collector can block such a read until it has
// finished marking, which takes up to a second with a large heap, and every request would wait for that.

// leaseTerms are fields that many leases have in common.
type leaseTerms struct {
	owner     string
	ttl       Duration
	principal string // the owning principal; "" if created without one
}

// sharedTerms is the copy that leases refer to.
type sharedTerms struct {
	leaseTerms
	leases int // not part of a View
}

// retainTerms returns the terms for a new lease. They count once toward the memory estimate.
func (m *Machine) retainTerms(terms leaseTerms) *sharedTerms {
	t := m.terms[terms]
	if t == nil {
		t = &sharedTerms{leaseTerms: leaseTerms{strings.Clone(terms.owner), terms.ttl, strings.Clone(terms.principal)}}
		m.terms[t.leaseTerms] = t
	}
	if t.leases == 0 {
		m.bytes += t.bytes()
	}
	if t == m.unusedTerms {
		m.unusedTerms = nil
	}
	t.leases++
	return t
}

// releaseTerms is the reverse of retainTerms. It keeps the latest unused terms, because their client is likely to return.
func (m *Machine) releaseTerms(t *sharedTerms) {
	t.leases--
	if t.leases > 0 {
		return
	}
	m.bytes -= t.bytes()
	if m.unusedTerms != nil {
		delete(m.terms, m.unusedTerms.leaseTerms)
	}
	m.unusedTerms = t
}

// maxParties limits the parties that new tombstones can share. At the limit, the machine starts over with new copies.
const maxParties = 1 << 12

// shareParties returns a shared copy of p, or nil if p is empty.
func (m *Machine) shareParties(p parties) *parties {
	if p == (parties{}) {
		return nil
	}
	if shared := m.parties[p]; shared != nil {
		return shared
	}
	if len(m.parties) == maxParties {
		clear(m.parties)
	}
	shared := &parties{strings.Clone(p.principal), strings.Clone(p.by), strings.Clone(p.byPrincipal), strings.Clone(p.reason)}
	m.parties[*shared] = shared
	return shared
}
