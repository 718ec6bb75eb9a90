package bound

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
)

// Visits limits connections, with a fair share for each address. At the limit, a new connection
// evicts the longest-idle connection of the address that has the most. A client that only opens
// connections therefore evicts only its own. Visits is safe for concurrent use.
type Visits struct {
	limit int

	mu      sync.Mutex
	count   int
	sources map[netip.Prefix]*source
}

// source holds the connections from one address. Its lists contain *Visit, oldest first.
type source struct {
	from       netip.Prefix
	idle, busy list.List
}

func (s *source) count() int { return s.idle.Len() + s.busy.Len() }

// Visit is a connection that counts against the limit. It starts out idle.
type Visit struct {
	Conn   net.Conn
	used   func() bool // see Used
	all    *Visits
	source *source
	list   *list.List    // the source's idle or busy list
	elem   *list.Element // nil once it has left
}

// NewVisits returns a Visits with the given connection limit, which must be at least 1.
func NewVisits(limit int) *Visits {
	return &Visits{limit: limit, sources: make(map[netip.Prefix]*source)}
}

// Enter admits a connection. If that evicts another one, the caller must close out.Conn. When the
// address with the most connections has no idle one, a busy one is evicted, provided that this
// leaves it with at least as many as the new connection's address. Otherwise any idle connection is
// evicted. If there is none, the new connection is rejected, and in is nil.
func (v *Visits) Enter(conn net.Conn) (in, out *Visit) { return v.enter(conn, false) }

func (v *Visits) enter(conn net.Conn, busy bool) (in, out *Visit) {
	v.mu.Lock()
	defer v.mu.Unlock()
	from := PrefixOf(conn.RemoteAddr())
	own := v.sources[from]
	if own == nil {
		own = &source{from: from}
	}
	if v.count >= v.limit {
		busiest := v.busiest(own)
		first := busiest.firstIdle()
		if first == nil && busiest.count() > own.count()+1 {
			first = busiest.busy.Front()
		}
		for _, s := range v.sources {
			if first != nil {
				break
			}
			first = s.firstIdle()
		}
		if first == nil {
			return nil, nil
		}
		out = first.Value.(*Visit)
		out.leave()
	}
	in = &Visit{Conn: conn, all: v, source: own, list: &own.idle}
	if busy {
		in.list = &own.busy
	}
	in.elem = in.list.PushBack(in)
	v.sources[from] = own
	v.count++
	return in, out
}

// busiest returns the source with the most connections, or most if none has more. The caller must hold mu.
func (v *Visits) busiest(most *source) *source {
	for _, s := range v.sources {
		if s.count() > most.count() {
			most = s
		}
	}
	return most
}

// firstIdle returns the longest-idle connection, or nil.
func (s *source) firstIdle() *list.Element {
	for range s.idle.Len() {
		first := s.idle.Front()
		if used := first.Value.(*Visit).used; used == nil || !used() {
			return first
		}
		s.idle.MoveToBack(first) // so that the next search starts elsewhere
	}
	return nil
}

// Used is an alternative to Busy for connections whose state changes too often. used is called,
// with a lock held, whenever the connection is considered for eviction.
func (c *Visit) Used(used func() bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.used = used
}

// Busy marks the connection as busy or idle.
func (c *Visit) Busy(busy bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	if c.elem == nil {
		return
	}
	c.list.Remove(c.elem)
	if c.list = &c.source.idle; busy {
		c.list = &c.source.busy
	}
	c.elem = c.list.PushBack(c)
}

// Leave stops counting the connection. It is idempotent.
func (c *Visit) Leave() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()
	c.leave()
}

func (c *Visit) leave() {
	if c.elem == nil {
		return
	}
	c.list.Remove(c.elem)
	c.elem = nil
	if c.all.count--; c.source.count() == 0 {
		delete(c.all.sources, c.source.from)
	}
}

// CountBusy returns the number of busy connections. The others can be evicted for new ones.
func (v *Visits) CountBusy() (n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, s := range v.sources {
		n += s.busy.Len()
	}
	return n
}

// PrefixOf returns the prefix that counts as one address. For IPv6 that is the /64, the smallest
// block assigned to one customer.
func PrefixOf(addr net.Addr) netip.Prefix {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.Prefix{}
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	bits := ip.BitLen()
	if ip.Is6() {
		bits = 64
	}
	prefix, _ := ip.Prefix(bits)
	return prefix
}
