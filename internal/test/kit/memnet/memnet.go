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
	up, down := newPipe(), newPipe()
	mu.Lock()
	defer mu.Unlock()
	if l := listeners[at]; l != nil {
		select {
		case l.accepted <- &conn{in: up, out: down, local: at, remote: from}:
			return &conn{in: down, out: up, local: from, remote: at}, nil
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

// conn is one end of a connection on the shared network.
type conn struct {
	in, out       *pipe
	local, remote netip.AddrPort
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b)
	return n, c.wrapError("read", err)
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.out.write(b)
	return n, c.wrapError("write", err)
}

func (c *conn) Close() error {
	c.in.close(&c.in.reader)
	c.out.close(&c.out.writer)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.reader, t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writer, t)
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) wrapError(op string, err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return opError(op, c.remote, err)
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }
