// Package nettest provides proxies that let tests inject network faults.
package nettest

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// Network provides the functions for listening and dialing.
type Network struct {
	Listen func(network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
}

// TCP is the machine's real network.
var TCP = Network{net.Listen, new(net.Dialer).DialContext}

// Faulty is one client's view of the network, with a proxy in front of each server. It can
// stall or delay traffic in either direction, or break all connections. It is safe for
// concurrent use.
type Faulty struct {
	on        Network
	addresses map[string]string // maps a server address to its proxy address

	mu      sync.Mutex
	changed *sync.Cond
	held    [2]bool // by direction: ToServer, FromServer
	only    string  // if set, stall traffic for this server only
	delay   time.Duration
	twin    bool // duplicate client traffic on new connections over a second connection
	refuses bool // close new connections immediately
	conns   map[net.Conn]struct{}
	lost    map[net.Conn]struct{} // connections whose traffic is dropped
	closed  bool
	group   sync.WaitGroup
}

// The traffic directions that Hold accepts.
const (
	ToServer = iota
	FromServer
)

// New starts a TCP proxy for each server, initially without faults. The proxies run until the
// test ends.
func New(t testing.TB, servers ...string) *Faulty { return TCP.Faulty(t, servers...) }

// Faulty is like New but uses this network.
func (on Network) Faulty(t testing.TB, servers ...string) *Faulty {
	t.Helper()
	p := &Faulty{on: on, addresses: make(map[string]string), conns: make(map[net.Conn]struct{}), lost: make(map[net.Conn]struct{})}
	p.changed = sync.NewCond(&p.mu)
	var listeners []net.Listener
	t.Cleanup(func() {
		for _, l := range listeners {
			l.Close()
		}
		p.set(func() { p.closed = true })
		p.Reset()
		p.group.Wait()
	})
	for _, server := range servers {
		l, err := on.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners = append(listeners, l)
		p.addresses[server] = l.Addr().String()
		p.group.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				p.group.Go(func() { p.serve(c, server) })
			}
		})
	}
	return p
}

// Address returns the address of a server's proxy.
func (p *Faulty) Address(server string) string { return p.addresses[server] }

// Pairs returns a comma-separated list of server=proxy addresses to pass to a client process.
func (p *Faulty) Pairs(servers []string) string {
	var list []string
	for _, s := range servers {
		list = append(list, s+"="+p.addresses[s])
	}
	return strings.Join(list, ",")
}

func (p *Faulty) set(fn func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn()
	p.changed.Broadcast()
}

// Hold stalls traffic in the given directions. The stalled bytes are delivered after Mend.
func (p *Faulty) Hold(ways ...int) {
	p.set(func() {
		for _, w := range ways {
			p.held[w] = true
		}
	})
}

// HoldOnly stalls traffic in both directions for one server.
func (p *Faulty) HoldOnly(server string) {
	p.set(func() { p.only, p.held = server, [2]bool{true, true} })
}

// Slow delays each chunk of data by d.
func (p *Faulty) Slow(d time.Duration) { p.set(func() { p.delay = d }) }

// Twin makes new connections deliver the client's traffic to the server twice.
func (p *Faulty) Twin() { p.set(func() { p.twin = true }) }

// Cut breaks all connections and rejects new ones.
func (p *Faulty) Cut() {
	p.set(func() { p.refuses = true })
	p.Reset()
}

// Mend ends all faults.
func (p *Faulty) Mend() {
	p.set(func() { p.held, p.only, p.delay, p.twin, p.refuses = [2]bool{}, "", 0, false, false })
}

// Swallow silently drops all traffic on existing connections, which stay open. New connections
// work normally.
func (p *Faulty) Swallow() {
	p.set(func() {
		for c := range p.conns {
			p.lost[c] = struct{}{}
		}
	})
}

// Reset breaks all existing connections. New connections are still accepted.
func (p *Faulty) Reset() {
	p.set(func() {
		for c := range p.conns {
			if tcp, ok := c.(*net.TCPConn); ok {
				tcp.SetLinger(0)
			}
			c.Close()
		}
		clear(p.conns)
	})
}

func (p *Faulty) serve(near net.Conn, server string) {
	far, err := p.on.Dial(context.Background(), "tcp", server)
	if err != nil {
		near.Close()
		return
	}
	ended, twin := false, false
	p.set(func() {
		if ended, twin = p.closed || p.refuses, p.twin; !ended {
			p.conns[near], p.conns[far] = struct{}{}, struct{}{}
		}
	})
	if ended {
		near.Close()
		far.Close()
		return
	}
	var second net.Conn
	if twin {
		if second, err = p.on.Dial(context.Background(), "tcp", server); err == nil {
			p.group.Go(func() { io.Copy(io.Discard, second) })
			defer second.Close()
		}
	}
	p.group.Go(func() { p.forward(near, far, nil, server, FromServer) })
	p.forward(far, near, second, server, ToServer)
}

// forward copies bytes in one direction, and also to second if it is not nil.
func (p *Faulty) forward(to, from, second net.Conn, server string, way int) {
	defer to.Close()
	defer from.Close()
	defer p.set(func() {
		delete(p.conns, from)
		delete(p.lost, from)
	})
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			p.mu.Lock()
			for p.held[way] && (p.only == "" || p.only == server) && !p.closed {
				p.changed.Wait()
			}
			d := p.delay
			_, lost := p.lost[from]
			p.mu.Unlock()
			if lost {
				continue
			}
			time.Sleep(d)
			if second != nil {
				second.Write(buf[:n])
			}
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}
