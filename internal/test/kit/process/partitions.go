//go:build linux

package process

import (
	binaryenc "encoding/binary"
	"encoding/json"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Partitions simulates the network between cluster members. Each member's peer address is a proxy
// that identifies the caller from the handshake, so each direction between two members can be cut
// separately. Data sent over a cut link stalls, as if packets were dropped, until the link heals.
type Partitions struct {
	t       testing.TB
	mu      sync.Mutex
	cut     map[Link]bool
	delay   time.Duration
	changed chan struct{}
	open    map[net.Conn]struct{}
	closed  bool
	group   sync.WaitGroup
}

// Link is one direction between two members, which it names by their IDs.
type Link struct{ From, To string }

func NewPartitions(t testing.TB) *Partitions {
	p := &Partitions{t: t, cut: make(map[Link]bool), changed: make(chan struct{}), open: make(map[net.Conn]struct{})}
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
func (p *Partitions) addProxy(to, address string) string {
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

// Set cuts or restores links.
func (p *Partitions) Set(cut bool, links ...Link) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range links {
		p.cut[w] = cut
	}
	close(p.changed)
	p.changed = make(chan struct{})
}

// HasCuts reports whether any link is cut.
func (p *Partitions) HasCuts() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(p.cut)), true)
}

// SetDelay delays every chunk of data sent between members by d.
func (p *Partitions) SetDelay(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = d
}

// Reset breaks all connections between members.
func (p *Partitions) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.open {
		if tcp, ok := c.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		c.Close()
	}
}

// Heal removes all cuts and delays.
func (p *Partitions) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.cut)
	p.delay = 0
	close(p.changed)
	p.changed = make(chan struct{})
}

// awaitOpen blocks until the link is open. It returns false if the test ends first.
func (p *Partitions) awaitOpen(w Link) bool {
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

func (p *Partitions) track(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		c.Close()
		return false
	}
	p.open[c] = struct{}{}
	return true
}

func (p *Partitions) drop(c net.Conn) {
	c.Close()
	p.mu.Lock()
	delete(p.open, c)
	p.mu.Unlock()
}

func (p *Partitions) forward(in net.Conn, to, address string) {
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
	there, back := Link{name, to}, Link{to, name}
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

func (p *Partitions) copy(to, from net.Conn, w Link) {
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
