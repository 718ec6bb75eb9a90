// Package memnet is an in-memory loopback network for tests in a synctest bubble. A goroutine
// that blocks on a real socket keeps the bubble's time from advancing, but one that blocks on
// a memnet connection does not.
//
// All tests in a process share the network, as they would share the loopback interface. Port 0
// picks the least recently used port. A test that injects faults makes its own Network.
package memnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

const (
	bufferSize = 64 << 10 // bytes sent in one direction and not yet read
	backlog    = 1024     // connections made and not yet accepted
	firstPort  = 10_000
)

var (
	mu        sync.Mutex
	listeners = make(map[netip.AddrPort]*listener)
	lastPort  = uint16(firstPort)
)

// Address returns an address that has no listener.
func Address() string { return netip.AddrPortFrom(loopback, newPort()).String() }

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// newPort returns the least recently used port that has no listener.
func newPort() uint16 {
	mu.Lock()
	defer mu.Unlock()
	for {
		if lastPort++; lastPort == 0 {
			lastPort = firstPort
		}
		if listeners[netip.AddrPortFrom(loopback, lastPort)] == nil {
			return lastPort
		}
	}
}

// Listen is net.Listen on this network. Listening on all interfaces binds to 127.0.0.1.
func Listen(_, address string) (net.Listener, error) {
	at, err := parse(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	if at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), newPort())
	}
	l := newListener(at, func() {
		mu.Lock()
		defer mu.Unlock()
		delete(listeners, at)
	})
	mu.Lock()
	defer mu.Unlock()
	if listeners[at] != nil {
		return nil, opError("listen", at, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	listeners[at] = l
	return l, nil
}

// DialContext is net.Dialer's DialContext on this network.
func DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	at, err := parse(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	if err := ctx.Err(); err != nil {
		return nil, opError("dial", at, err)
	}
	from := netip.AddrPortFrom(loopback, newPort())
	near, far := pipe()
	mu.Lock()
	defer mu.Unlock()
	if l := listeners[at]; l != nil {
		select {
		case l.accepted <- &conn{Conn: far, local: at, remote: from}:
			return &conn{Conn: near, local: from, remote: at}, nil
		default: // the backlog is full
		}
	}
	return nil, opError("dial", at, os.NewSyscallError("connect", syscall.ECONNREFUSED))
}

// Dial is DialContext with the signature that grpc.WithContextDialer expects.
func Dial(ctx context.Context, address string) (net.Conn, error) {
	return DialContext(ctx, "tcp", address)
}

// parse resolves a local address. It avoids the resolver in package net, which keeps channels
// that belong to the first bubble that uses it.
func parse(address string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("port %q: %w", port, err)
	}
	if host == "" || host == "localhost" {
		return netip.AddrPortFrom(loopback, uint16(n)), nil
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.AddrPort{}, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	if ip.IsUnspecified() {
		ip = loopback
	}
	return netip.AddrPortFrom(ip, uint16(n)), nil
}

// pipe returns both ends of a buffered connection.
func pipe() (near, far net.Conn) {
	l := bufconn.Listen(bufferSize)
	accepted := make(chan net.Conn)
	go func() {
		c, _ := l.Accept() // l is never closed
		accepted <- c
	}()
	near, _ = l.Dial()
	return near, <-accepted
}

func opError(op string, at netip.AddrPort, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: err}
}

type listener struct {
	at       netip.AddrPort
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
	unbind   func()   // frees the address
	owner    *Process // nil on the shared network
}

func newListener(at netip.AddrPort, unbind func()) *listener {
	return &listener{at: at, accepted: make(chan net.Conn, backlog), closed: make(chan struct{}), unbind: unbind}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, opError("accept", l.at, net.ErrClosed)
	default:
	}
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, opError("accept", l.at, net.ErrClosed)
	}
}

// Close implements net.Listener. It also closes connections that were not accepted.
func (l *listener) Close() error {
	l.once.Do(func() {
		l.unbind()
		close(l.closed)
		for {
			select {
			case c := <-l.accepted:
				c.Close()
			default:
				return
			}
		}
	})
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

// conn wraps a buffered connection to provide addresses and the errors of package net.
type conn struct {
	net.Conn
	local, remote netip.AddrPort

	mu           sync.Mutex
	readDeadline time.Time
}

func (c *conn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		err = c.translate("read", err)
		if !errors.Is(err, os.ErrDeadlineExceeded) || !c.clearStaleTimeout() {
			return n, err
		}
	}
}

// clearStaleTimeout undoes a timeout if the read deadline has not passed, and reports whether it
// did. In bufconn, the timer of a deadline can still take effect after the deadline was replaced.
// net/http provokes that after every request, when it interrupts a read with a past deadline.
func (c *conn) clearStaleTimeout() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.readDeadline.IsZero() && !time.Now().Before(c.readDeadline) {
		return false
	}
	return c.Conn.SetReadDeadline(c.readDeadline) == nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readDeadline = t
	return c.Conn.SetReadDeadline(t)
}

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.translate("write", err)
}

func (c *conn) translate(op string, err error) error {
	var timeout net.Error
	switch {
	case err == nil || errors.Is(err, io.EOF):
		return err
	case errors.Is(err, io.ErrClosedPipe):
		err = net.ErrClosed
	case errors.As(err, &timeout):
		err = os.ErrDeadlineExceeded
	}
	return opError(op, c.remote, err)
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }
