package replica

import (
	"context"
	"net"
	"os"
	"sync"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// network connects the replicas in a test. Each direction can be cut. Traffic in a cut direction
// hangs, as on a network that drops packets, and is delivered when the direction is restored.
type network struct {
	mu      sync.Mutex
	cut     map[direction]bool
	ids     map[string]string // node by peer address
	changed chan struct{}
	dialed  func(from, address string) // called before connecting; may be nil
}

// direction is the path from one node to another.
type direction struct{ from, to string }

func newNetwork() *network {
	return &network{cut: make(map[direction]bool), ids: make(map[string]string), changed: make(chan struct{})}
}

// set cuts or restores the given directions.
func (n *network) set(cut bool, ways ...direction) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range ways {
		n.cut[w] = cut
	}
	close(n.changed)
	n.changed = make(chan struct{})
}

// bothDirections returns both directions between a node and others.
func bothDirections(id string, others ...string) (list []direction) {
	for _, o := range others {
		list = append(list, direction{id, o}, direction{o, id})
	}
	return list
}

func (n *network) state(w direction) (bool, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[w], n.changed
}

// dialer returns the Config.Dial of a node.
func (n *network) dialer(from string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		n.mu.Lock()
		to, dialed := n.ids[address], n.dialed
		n.mu.Unlock()
		if dialed != nil {
			dialed(from, address)
		}
		for {
			there, changed := n.state(direction{from, to})
			back, _ := n.state(direction{to, from})
			if !there && !back {
				break
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		conn, err := memnet.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return &link{Conn: conn, n: n, out: direction{from, to}, in: direction{to, from}, closed: make(chan struct{})}, nil
	}
}

// link is one connection over the network, seen from the dialer.
type link struct {
	net.Conn
	n       *network
	out, in direction
	once    sync.Once
	closed  chan struct{}

	mu       sync.Mutex
	deadline [2]time.Time // for reads and writes
}

func (l *link) pass(w direction, which int) error {
	for {
		cut, changed := l.n.state(w)
		if !cut {
			return nil
		}
		l.mu.Lock()
		deadline := l.deadline[which]
		l.mu.Unlock()
		var late <-chan time.Time
		if !deadline.IsZero() {
			late = time.After(time.Until(deadline))
		}
		select {
		case <-changed:
		case <-late:
			return os.ErrDeadlineExceeded
		case <-time.After(20 * time.Millisecond): // the deadline may have moved
		case <-l.closed:
			return net.ErrClosed
		}
	}
}

func (l *link) Write(p []byte) (int, error) {
	if err := l.pass(l.out, 1); err != nil {
		return 0, err
	}
	return l.Conn.Write(p)
}

func (l *link) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	if err == nil {
		if err := l.pass(l.in, 0); err != nil {
			l.Close()
			return 0, err
		}
	}
	return n, err
}

func (l *link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Conn.Close()
}

func (l *link) SetDeadline(t time.Time) error {
	l.SetReadDeadline(t)
	return l.SetWriteDeadline(t)
}

func (l *link) SetReadDeadline(t time.Time) error {
	l.mu.Lock()
	l.deadline[0] = t
	l.mu.Unlock()
	return l.Conn.SetReadDeadline(t)
}

func (l *link) SetWriteDeadline(t time.Time) error {
	l.mu.Lock()
	l.deadline[1] = t
	l.mu.Unlock()
	return l.Conn.SetWriteDeadline(t)
}
