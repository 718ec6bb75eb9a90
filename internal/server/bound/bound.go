// Package bound limits the resources that one peer can tie up on a server. It provides a limited
// counter, a listener with a fair connection limit, a way to lend what a listener does not use,
// a listener that is fed its connections, and a queue in which new clients take turns on the CPUs.
//
// `make test-api` also tests it in a whole server.
package bound

import (
	"net"
	"sync"
	"sync/atomic"
)

// Count counts activities in progress, up to a limit. It is safe for concurrent use.
type Count struct{ n atomic.Int64 }

// Enter increments the count unless that would exceed the limit, and reports whether it did.
func (c *Count) Enter(limit int64) bool {
	if c.n.Add(1) <= limit {
		return true
	}
	c.n.Add(-1)
	return false
}

// Leave undoes a successful Enter.
func (c *Count) Leave() { c.n.Add(-1) }

// Handed is a listener that accepts the connections passed to Put.
type Handed struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// NewHanded returns a listener with the address addr.
func NewHanded(addr net.Addr) *Handed {
	return &Handed{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Put blocks until conn is accepted. If the listener is closed, Put closes conn.
func (h *Handed) Put(conn net.Conn) {
	select {
	case h.conns <- conn:
	case <-h.closed:
		conn.Close()
	}
}

// Accept implements net.Listener.
func (h *Handed) Accept() (net.Conn, error) {
	select {
	case conn := <-h.conns:
		return conn, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *Handed) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *Handed) Addr() net.Addr { return h.addr }
