package machine

// Footprint is what a client takes from the server's limits.
type Footprint struct {
	Leases  int
	Locks   int // held, awaited or closed; a lock counts once for each request that names it
	Closed  int // closures, and the locks that only a minimum hold time keeps; both need no lease
	Waiters int
	Bytes   int // most of its share of Counts.Bytes
}

// EachFootprint calls fn for every lease, for every closure, and for every lock that stays closed after its hold.
func (m *state) EachFootprint(fn func(principal, owner string, f Footprint)) {
	m.eachLease(func(_ LeaseID, l *lease) bool {
		f := Footprint{Leases: 1, Bytes: leaseBytes + l.session.bytes()}
		m.eachOfLease(l, func(a *acquisition) bool {
			if a.token == 0 {
				f.Waiters++
			}
			f.Locks += len(a.names())
			f.Bytes += a.bytes() + metadataBytes(m.note(a.token).metadata) + len(a.names())*lockBytes
			if !l.implicit() {
				f.Bytes += acquisitionBytes
			}
			return true
		})
		fn(l.principal(), l.owner(), f)
		return true
	})
	for name, d := range m.EachDelay {
		if g := d.Grant; g != nil && m.holder(name, g.Token) == nil {
			fn(g.Principal, g.Owner, Footprint{Locks: 1, Closed: 1, Bytes: lockBytes + d.bytes(name)})
		}
		if c := d.Closure; c != nil {
			fn(c.Principal, c.By, Footprint{Locks: 1, Closed: 1, Bytes: lockBytes + d.bytes(name)})
		}
	}
}
