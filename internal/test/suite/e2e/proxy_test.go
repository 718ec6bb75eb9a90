//go:build linux

package e2e

import (
	binaryenc "encoding/binary"
	"encoding/json"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// partitions simulates the network between cluster members. Each member's peer address is a proxy
// that identifies the caller from the handshake, so each direction between two members can be cut
// separately. Data sent over a cut link stalls, as if packets were dropped, until the link heals.
type partitions struct {
	t       testing.TB
	mu      sync.Mutex
	cut     map[link]bool
	delay   time.Duration
	changed chan struct{}
	open    map[net.Conn]struct{}
	closed  bool
	group   sync.WaitGroup
}

type link struct{ from, to string }

func newPartitions(t testing.TB) *partitions {
	p := &partitions{t: t, cut: make(map[link]bool), changed: make(chan struct{}), open: make(map[net.Conn]struct{})}
	t.Cleanup(func() {
		p.mu.Lock()
		p.closed = true
		for c := range p.open {
			c.Close()
		}
		close(p.changed)
		p.changed = make(chan struct{})
		p.mu.Unlock()
		p.group.Wait()
	})
	return p
}

// addProxy starts a proxy for member to, which listens at address, and returns the proxy's address.
func (p *partitions) addProxy(to, address string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { l.Close() })
	p.group.Add(1)
	go func() {
		defer p.group.Done()
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			p.group.Add(1)
			go func() {
				defer p.group.Done()
				p.forward(conn, to, address)
			}()
		}
	}()
	return l.Addr().String()
}

// set cuts or restores links.
func (p *partitions) set(cut bool, links ...link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range links {
		p.cut[w] = cut
	}
	close(p.changed)
	p.changed = make(chan struct{})
}

// setDelay delays every chunk of data sent between members by d.
func (p *partitions) setDelay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

// reset breaks all connections between members.
func (p *partitions) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.open {
		if tcp, ok := c.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		c.Close()
	}
}

// heal removes all cuts and delays.
func (p *partitions) heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.cut)
	p.delay = 0
	close(p.changed)
	p.changed = make(chan struct{})
}

// awaitOpen blocks until the link is open. It returns false if the test ends first.
func (p *partitions) awaitOpen(w link) bool {
	for {
		p.mu.Lock()
		cut, delay, changed, closed := p.cut[w], p.delay, p.changed, p.closed
		p.mu.Unlock()
		if closed {
			return false
		}
		if !cut {
			time.Sleep(delay)
			return true
		}
		<-changed
	}
}

func (p *partitions) track(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		c.Close()
		return false
	}
	p.open[c] = struct{}{}
	return true
}

func (p *partitions) drop(c net.Conn) {
	c.Close()
	p.mu.Lock()
	delete(p.open, c)
	p.mu.Unlock()
}

func (p *partitions) forward(in net.Conn, to, address string) {
	if !p.track(in) {
		return
	}
	defer p.drop(in)
	// The handshake is a fixed 16-byte prefix, a kind byte and length-prefixed JSON.
	head := make([]byte, 16+1+2)
	if _, err := io.ReadFull(in, head); err != nil {
		return
	}
	text := make([]byte, binaryenc.BigEndian.Uint16(head[17:]))
	if _, err := io.ReadFull(in, text); err != nil {
		return
	}
	var hello struct{ NodeID string }
	if err := json.Unmarshal(text, &hello); err != nil {
		return
	}
	name, _, _ := strings.Cut(hello.NodeID, "#") // strip the data directory's incarnation
	there, back := link{name, to}, link{to, name}
	if !p.awaitOpen(there) {
		return
	}
	out, err := net.Dial("tcp", address)
	if err != nil || !p.track(out) {
		return
	}
	defer p.drop(out)
	out.Write(append(head, text...))
	p.group.Add(1)
	go func() {
		defer p.group.Done()
		p.copy(in, out, back)
	}()
	p.copy(out, in, there)
}

func (p *partitions) copy(to, from net.Conn, w link) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if !p.awaitOpen(w) {
				return
			}
			if _, err := to.Write(buf[:n]); err != nil {
				break
			}
		}
		if err != nil {
			break
		}
	}
	if p.awaitOpen(w) { // a cut link also delays the close
		to.Close()
		from.Close()
	}
}
