package bound

import (
	"net"
	"sync"
)

// RefusedAtMost limits how many connections ListenFairly's refuse function handles concurrently.
const RefusedAtMost = 16

// ListenFairly limits a listener's open connections with a Visits, which it also returns. Accepted
// connections have the Busy, Used and Leave methods of their Visit, and a BeginWait method. The limit keeps
// clients from using up the file descriptors that the log needs.
//
// A rejected connection is passed to refuse, which takes ownership and reports the reason to the
// client. A second Visits limits such connections to RefusedAtMost. If it rejects the connection
// too, or refuse is nil, the connection is closed.
func ListenFairly(l net.Listener, limit int, refuse func(net.Conn)) (net.Listener, *Visits) {
	reserved := max(limit/4, 2) // for connections that do not wait
	fair := &fairListener{
		Listener: l, visits: NewVisits(limit), waiting: NewVisits(max(limit-reserved, 1)), refused: NewVisits(RefusedAtMost), refuse: refuse,
	}
	return fair, fair.visits
}

type fairListener struct {
	net.Listener
	visits  *Visits
	waiting *Visits // the part of visits that has called BeginWait
	refused *Visits
	refuse  func(net.Conn)
}

// Accept implements net.Listener.
func (l *fairListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if in := l.visits.admit(conn, false); in != nil {
			return &visitConn{Conn: conn, visit: in, waiting: l.waiting}, nil
		}
		if l.refuse == nil {
			conn.Close()
		} else if in := l.refused.admit(conn, false); in != nil {
			l.refuse(&visitConn{Conn: conn, visit: in, waiting: l.waiting})
		} else {
			conn.Close()
		}
	}
}

// admit is like Enter, but closes the evicted connection.
func (v *Visits) admit(conn net.Conn, busy bool) *Visit {
	in, out := v.enter(conn, busy)
	if out != nil {
		out.Conn.Close()
	}
	return in
}

type visitConn struct {
	net.Conn
	visit   *Visit
	waiting *Visits

	mu    sync.Mutex
	waits int    // calls between BeginWait and its end function
	wait  *Visit // in waiting, while waits is positive
}

// Busy marks the connection as busy or idle.
func (c *visitConn) Busy(busy bool) { c.visit.Busy(busy) }

// Used sets a function that reports whether the connection is in use.
func (c *visitConn) Used(used func() bool) { c.visit.Used(used) }

// Leave stops counting a connection that another limit has taken over.
func (c *visitConn) Leave() { c.visit.Leave() }

// BeginWait admits a long-lived call, which must call end when it finishes. Only limit connections
// may carry such calls, with a fair share for each address. end is nil if the call is rejected.
func (c *visitConn) BeginWait() (end func(), limit int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waits == 0 {
		c.wait = c.waiting.admit(c, true)
	}
	if c.wait == nil {
		return nil, c.waiting.limit
	}
	c.waits++
	return c.endWait, c.waiting.limit
}

func (c *visitConn) endWait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waits--
	if c.waits == 0 {
		c.wait.Leave()
	}
}

// Close implements net.Conn.
func (c *visitConn) Close() error {
	err := c.Conn.Close()
	c.visit.Leave()
	return err
}
