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
// leaves it with at least as many as the new connection's address. Otherwise the new connection is
// rejected, and in is nil.
func (v *Visits) Enter(conn net.Conn) (in, out *Visit) {
	v.mu.Lock()
	defer v.mu.Unlock()
	from := PrefixOf(conn.RemoteAddr())
	own := v.sources[from]
	if own == nil {
		own = &source{from: from}
	}
	if v.count >= v.limit {
		busiest := own
		for _, s := range v.sources {
			if s.count() > busiest.count() {
				busiest = s
			}
		}
		first := busiest.firstIdle()
		if first == nil && busiest.count() > own.count()+1 {
			first = busiest.busy.Front()
		}
		if first == nil {
			return nil, nil
		}
		out = first.Value.(*Visit)
		out.leave()
	}
	in = &Visit{Conn: conn, all: v, source: own, list: &own.idle}
	in.elem = in.list.PushBack(in)
	v.sources[from] = own
	v.count++
	return in, out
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

// RefusedAtMost limits how many connections ListenFairly's refuse function handles concurrently.
// Further connections are closed without a response.
const RefusedAtMost = 16

// ListenFairly limits a listener's open connections with a Visits, which it also returns. Accepted
// connections have the Busy and Used methods of their Visit. The limit keeps clients from using up
// the file descriptors that the log needs.
//
// A rejected connection is passed to refuse, which takes ownership and reports the reason to the
// client. It is closed immediately if refuse is nil or already has RefusedAtMost connections.
func ListenFairly(l net.Listener, limit int, refuse func(net.Conn)) (net.Listener, *Visits) {
	v := NewVisits(limit)
	return &fairListener{Listener: l, visits: v, refuse: refuse}, v
}

type fairListener struct {
	net.Listener
	visits  *Visits
	refused Count
	refuse  func(net.Conn)
}

// Accept implements net.Listener.
func (l *fairListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		in, out := l.visits.Enter(conn)
		if out != nil {
			out.Conn.Close()
		}
		switch {
		case in != nil:
			return &visitConn{conn, in}, nil
		case l.refuse != nil && l.refused.Enter(RefusedAtMost):
			l.refuse(&countedConn{Conn: conn, count: &l.refused})
		default:
			conn.Close()
		}
	}
}

// countedConn is a connection that is counted until it is closed.
type countedConn struct {
	net.Conn
	count *Count
	once  sync.Once
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(c.count.Leave)
	return err
}

type visitConn struct {
	net.Conn
	visit *Visit
}

// Busy marks the connection as busy or idle.
func (c *visitConn) Busy(busy bool) { c.visit.Busy(busy) }

// Used sets a function that reports whether the connection is in use.
func (c *visitConn) Used(used func() bool) { c.visit.Used(used) }

// Close implements net.Conn.
func (c *visitConn) Close() error {
	err := c.Conn.Close()
	c.visit.Leave()
	return err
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
