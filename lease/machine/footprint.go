package machine

// Footprint is what a client takes from the server's limits.
type Footprint struct {
	Leases  int
	Locks   int // held, awaited or closed; a lock counts once for each request that names it
	Closed  int // the locks that only a minimum hold time keeps, which outlasts the lease
	Waiters int
	Bytes   int // an estimate of the memory
}

// The approximate sizes of a record and of a metadata entry, without their text.
const footprintRecordBytes, footprintMetaBytes = 160, 32

// EachFootprint calls fn for every lease, and for every lock that stays closed after its hold.
func (m *state) EachFootprint(fn func(principal, owner string, f Footprint)) {
	m.eachLease(func(_ LeaseID, l *lease) bool {
		f := Footprint{Leases: 1, Bytes: footprintRecordBytes}
		if !l.implicit() {
			f.Bytes += metadataFootprint(l.session.metadata)
		}
		m.eachOfLease(l, func(a *acquisition) bool {
			if a.token == 0 {
				f.Waiters++
			}
			f.Locks += len(a.names())
			f.Bytes += metadataFootprint(a.metadata) + metadataFootprint(m.note(a.token).metadata)
			for _, name := range a.names() {
				f.Bytes += footprintRecordBytes + len(name)
			}
			return true
		})
		fn(l.principal(), l.owner(), f)
		return true
	})
	for name, d := range m.EachDelay {
		if g := d.Grant; g != nil && m.holder(name, g.Token) == nil {
			fn(g.Principal, g.Owner, Footprint{Locks: 1, Closed: 1, Bytes: 2*footprintRecordBytes + len(name)})
		}
	}
}

func metadataFootprint(list []Meta) (bytes int) {
	for _, m := range list {
		bytes += footprintMetaBytes + len(m.Key) + len(m.Value)
	}
	return bytes
}
