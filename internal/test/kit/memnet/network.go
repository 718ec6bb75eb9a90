package memnet

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Link is the state of one direction between two hosts. Data is never lost on a link: as with
// TCP, it arrives once the link is up again.
type Link int

// The states of a link.
const (
	Up      Link = iota
	Stalled      // connections can be made, but no data arrives, as with a paused process
	Down         // a dial gets no response either
)

// Network is a private network of named hosts, whose links can fail. Writes never block.
type Network struct {
	latency time.Duration

	mu        sync.Mutex
	link      func(from, to string) Link
	changed   chan struct{} // closed and replaced when link changes
	lastPort  uint16
	owners    map[netip.AddrPort]string // host names
	listeners map[netip.AddrPort]*listener
	ends      map[*end]bool // those that are open
}

// NewNetwork returns a network whose links are all up, with the given one-way latency.
func NewNetwork(latency time.Duration) *Network {
	return &Network{
		latency: latency, link: func(_, _ string) Link { return Up }, changed: make(chan struct{}), lastPort: firstPort,
		owners: make(map[netip.AddrPort]string), listeners: make(map[netip.AddrPort]*listener), ends: make(map[*end]bool),
	}
}

// Address returns a new address of a host.
func (n *Network) Address(host string) netip.AddrPort {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastPort++
	at := netip.AddrPortFrom(loopback, n.lastPort)
	n.owners[at] = host
	return at
}

// SetLinks replaces the state of all links. The function's results must not change afterward.
func (n *Network) SetLinks(link func(from, to string) Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.link, n.changed = link, make(chan struct{})
	for e := range n.ends {
		e.wake()
	}
}

// Forget silences the existing connections of a host for good, as a NAT does that has lost its table.
func (n *Network) Forget(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for e := range n.ends {
		if e.host == host || e.peer.host == host {
			e.forgotten = true
		}
	}
}

// Process owns sockets on a host.
type Process struct {
	network *Network
	host    string

	// network.mu guards these fields.
	killed    bool
	listeners []*listener
}

// Start returns a new process on a host.
func (n *Network) Start(host string) *Process { return &Process{network: n, host: host} }

// Kill closes the process's sockets, and keeps it from opening others.
func (p *Process) Kill() {
	n := p.network
	n.mu.Lock()
	p.killed = true
	listeners := p.listeners
	for e := range n.ends {
		if e.owner == p {
			e.closeLocked()
		}
	}
	n.mu.Unlock()
	for _, l := range listeners {
		l.Close()
	}
}

// Listen is net.Listen for an address that Network.Address has returned.
func (p *Process) Listen(_, address string) (net.Listener, error) {
	at, err := parse(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	n := p.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.killed || n.listeners[at] != nil {
		return nil, opError("listen", at, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := newListener(at, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.listeners, at)
	})
	l.owner, n.listeners[at], p.listeners = p, l, append(p.listeners, l)
	return l, nil
}

// DialContext is net.Dialer's DialContext. It waits while either direction is down.
func (p *Process) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	at, err := parse(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	n := p.network
	time.Sleep(2 * n.latency)
	n.mu.Lock()
	defer n.mu.Unlock()
	for host := n.owners[at]; !p.killed && max(n.link(p.host, host), n.link(host, p.host)) == Down; {
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		n.mu.Lock()
		if err := ctx.Err(); err != nil {
			return nil, opError("dial", at, err)
		}
	}
	l := n.listeners[at]
	if p.killed || l == nil || len(l.accepted) == backlog {
		return nil, opError("dial", at, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	n.lastPort++
	near, far := p.newEnd(netip.AddrPortFrom(loopback, n.lastPort)), l.owner.newEnd(at)
	near.peer, far.peer = far, near
	l.accepted <- far
	return near, nil
}

func (p *Process) newEnd(at netip.AddrPort) *end {
	e := &end{network: p.network, owner: p, host: p.host, at: at, woken: make(chan struct{}, 1)}
	p.network.ends[e] = true
	return e
}

// end is one end of a connection on a Network. It supports one reader at a time.
type end struct {
	network *Network
	owner   *Process
	host    string
	at      netip.AddrPort
	peer    *end
	woken   chan struct{} // tells the reader to look again

	// network.mu guards these fields.
	incoming          []segment
	closed, forgotten bool
	readDeadline      time.Time
}

// segment is the data of one write. It has none if the writer has closed the connection.
type segment struct {
	data    []byte
	arrives time.Time
}

func (e *end) wake() {
	select {
	case e.woken <- struct{}{}:
	default:
	}
}

func (e *end) Read(b []byte) (int, error) {
	for {
		n, retryAt, err := e.tryRead(b)
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		if retryAt.IsZero() {
			<-e.woken
			continue
		}
		select {
		case <-e.woken:
		case <-time.After(time.Until(retryAt)):
		}
	}
}

// tryRead reads what has arrived. Otherwise it returns when that may change without a wake, if ever.
func (e *end) tryRead(b []byte) (n int, retryAt time.Time, err error) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	now := time.Now()
	switch {
	case e.closed:
		return 0, retryAt, opError("read", e.peer.at, net.ErrClosed)
	case !e.readDeadline.IsZero() && !now.Before(e.readDeadline):
		return 0, retryAt, opError("read", e.peer.at, os.ErrDeadlineExceeded)
	case len(e.incoming) == 0 || e.forgotten || e.network.link(e.peer.host, e.host) != Up:
		return 0, e.readDeadline, nil
	}
	first := &e.incoming[0]
	switch {
	case now.Before(first.arrives):
		return 0, first.arrives, nil
	case first.data == nil:
		return 0, retryAt, io.EOF
	}
	n = copy(b, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		e.incoming = e.incoming[1:]
	}
	return n, retryAt, nil
}

// Write succeeds even if the peer has closed the connection, which only a read reveals.
func (e *end) Write(b []byte) (int, error) {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if e.closed {
		return 0, opError("write", e.peer.at, net.ErrClosed)
	}
	if len(b) > 0 {
		e.send(slices.Clone(b))
	}
	return len(b), nil
}

func (e *end) send(data []byte) {
	e.peer.incoming = append(e.peer.incoming, segment{data, time.Now().Add(e.network.latency)})
	e.peer.wake()
}

func (e *end) Close() error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	e.closeLocked()
	return nil
}

func (e *end) closeLocked() {
	if !e.closed {
		e.closed = true
		delete(e.network.ends, e)
		e.send(nil)
		e.wake()
	}
}

func (e *end) SetReadDeadline(t time.Time) error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	e.readDeadline = t
	e.wake()
	return nil
}

func (e *end) SetDeadline(t time.Time) error    { return e.SetReadDeadline(t) }
func (e *end) SetWriteDeadline(time.Time) error { return nil }
func (e *end) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(e.at) }
func (e *end) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(e.peer.at) }
