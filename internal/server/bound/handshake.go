package bound

import (
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
)

// TLSServer is like tls.Server, but the handshake computes only in turns. It joins the queue once the client's hello
// is complete, and calls config in its first turn. Each read or write ends a turn, so a slow client delays nobody.
// A wait ends when the client hangs up, conn is closed, or its read deadline passes.
func (q *Turns) TLSServer(conn net.Conn, config func(*tls.ClientHelloInfo) *tls.Config) *tls.Conn {
	c := &queuedConn{watchedConn: watchedConn{Conn: conn}, turns: q}
	return tls.Server(c, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c.handshake = hello.Context()
		context.AfterFunc(c.handshake, c.endTurn)
		if err := c.awaitTurn(&q.first); err != nil {
			return nil, err
		}
		return config(hello), nil
	}})
}

// Admit waits for a plaintext connection's turn, and returns the connection to use from then on. The turn ends at once,
// but the next one begins only after the work that the caller starts now. A wait ends as for TLSServer.
func (q *Turns) Admit(conn net.Conn) (net.Conn, error) {
	c := &watchedConn{Conn: conn}
	t := q.join(&q.first)
	defer q.leave(t)
	if err := c.await(context.Background(), t); err != nil {
		return nil, err
	}
	return c, nil
}

// ListenTLS is like tls.NewListener, with TLSServer for each connection.
func (q *Turns) ListenTLS(l net.Listener, config func(*tls.ClientHelloInfo) *tls.Config) net.Listener {
	return tlsListener{Listener: l, turns: q, config: config}
}

type tlsListener struct {
	net.Listener
	turns  *Turns
	config func(*tls.ClientHelloInfo) *tls.Config
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.turns.TLSServer(conn, l.config), nil
}

// BelowTLS returns the connection that was passed to TLSServer, or conn itself if it is plaintext.
func BelowTLS(conn net.Conn) net.Conn {
	if secured, ok := conn.(*tls.Conn); ok {
		return secured.NetConn().(*queuedConn).Conn
	}
	return conn
}

// queuedConn is the connection below TLS. After each read or write, the handshake continues in a further
// turn, which covers a second hello or a client certificate.
type queuedConn struct {
	watchedConn
	turns     *Turns
	handshake context.Context      // done once the handshake has ended
	turn      atomic.Pointer[turn] // nil before the hello, and after an error or the end
}

// Read implements net.Conn.
func (c *queuedConn) Read(p []byte) (int, error) { return c.betweenTurns(c.watchedConn.Read, p) }

// Write implements net.Conn.
func (c *queuedConn) Write(p []byte) (int, error) { return c.betweenTurns(c.Conn.Write, p) }

// betweenTurns gives up the handshake's turn, if it has one, for the time of a read or write.
func (c *queuedConn) betweenTurns(transfer func([]byte) (int, error), p []byte) (int, error) {
	if c.turn.Load() == nil || c.handshake.Err() != nil {
		return transfer(p)
	}
	c.endTurn()
	n, err := transfer(p)
	if err != nil {
		return n, err
	}
	if err := c.awaitTurn(&c.turns.further); err != nil {
		return 0, err
	}
	return n, nil
}

func (c *queuedConn) awaitTurn(queue *list.List) error {
	t := c.turns.join(queue)
	c.turn.Store(t)
	err := c.await(c.handshake, t)
	if err != nil {
		c.endTurn()
	}
	return err
}

func (c *queuedConn) endTurn() {
	if t := c.turn.Swap(nil); t != nil {
		c.turns.leave(t)
	}
}
