package bound

import (
	"net"
	"sync"
)

// Spare lends the file descriptors that a listener is not using to connections whose clients can
// do without them. When the listener needs one back, a borrowing connection is closed. Spare is
// safe for concurrent use.
type Spare struct {
	borrowers *Visits // its limit follows unused
	maxLent   int
	unused    int // guarded by borrowers.mu
}

// NewSpare returns a Spare that lends at most maxLent of a listener's descriptors.
func NewSpare(descriptors, maxLent int) *Spare {
	return &Spare{borrowers: NewVisits(min(descriptors, maxLent)), maxLent: maxLent, unused: descriptors}
}

// Borrow admits a connection, with a fair share for each address. giveBack is nil if there is no room.
func (s *Spare) Borrow(conn net.Conn) (giveBack func()) {
	if visit := s.borrowers.admit(conn, true); visit != nil {
		return visit.Leave
	}
	return nil
}

// Owner wraps the listener whose descriptors are lent.
func (s *Spare) Owner(l net.Listener) net.Listener { return ownerListener{l, s} }

// addUnused records that the owner has freed a descriptor (1), or has taken one (-1).
func (s *Spare) addUnused(n int) {
	v := s.borrowers
	var out *Visit
	v.mu.Lock()
	s.unused += n
	v.limit = max(min(s.unused, s.maxLent), 0)
	if v.count > v.limit {
		out = v.busiest(&source{}).busy.Front().Value.(*Visit)
		out.leave()
	}
	v.mu.Unlock()
	if out != nil {
		out.Conn.Close()
	}
}

type ownerListener struct {
	net.Listener
	spare *Spare
}

// Accept implements net.Listener.
func (l ownerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.spare.addUnused(-1)
	return &ownerConn{Conn: conn, spare: l.spare}, nil
}

type ownerConn struct {
	net.Conn
	spare  *Spare
	closed sync.Once
}

// Close implements net.Conn.
func (c *ownerConn) Close() error {
	err := c.Conn.Close()
	c.closed.Do(func() { c.spare.addUnused(1) })
	return err
}
