package simulation

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Link is an in-memory network between clients and one server. Traffic has latency in both
// directions, and connections can be stalled or broken. Link implements net.Listener for the
// server.
type Link struct {
	accept chan net.Conn
	closed chan struct{}
	once   sync.Once

	mu     sync.Mutex
	rng    *rand.Rand
	stall  map[int]time.Time // by client: when its stall ends
	slow   map[int]time.Duration
	frozen bool // all traffic is stopped
	conns  map[int][]net.Conn
}

// NewLink returns a network whose latencies are derived from seed.
func NewLink(seed uint64) *Link {
	return &Link{
		accept: make(chan net.Conn), closed: make(chan struct{}), rng: rand.New(rand.NewPCG(seed, 77)),
		stall: make(map[int]time.Time), slow: make(map[int]time.Duration), conns: make(map[int][]net.Conn),
	}
}

// Accept implements net.Listener.
func (l *Link) Accept() (net.Conn, error) {
	select {
	case c := <-l.accept:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *Link) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 50051} }

// Dial connects a client.
func (l *Link) Dial(ctx context.Context, client int) (net.Conn, error) {
	near, a := net.Pipe()
	b, far := net.Pipe()
	go l.forward(client, a, b)
	go l.forward(client, b, a)
	l.mu.Lock()
	l.conns[client] = append(l.conns[client], near, far)
	l.mu.Unlock()
	select {
	case l.accept <- far:
		return near, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// forward copies bytes in one direction, in order, delaying each chunk by its latency.
func (l *Link) forward(client int, from, to net.Conn) {
	type piece struct {
		at   time.Time
		data []byte
	}
	way := make(chan piece, 1024)
	go func() {
		for p := range way {
			time.Sleep(time.Until(p.at))
			for {
				l.mu.Lock()
				until, ice := l.stall[client], l.frozen
				l.mu.Unlock()
				if ice {
					time.Sleep(10 * time.Millisecond)
					continue
				}
				if d := time.Until(until); d > 0 {
					time.Sleep(d)
					continue
				}
				break
			}
			if _, err := to.Write(p.data); err != nil {
				break
			}
		}
		to.Close()
		from.Close()
		for range way {
			continue
		}
	}()
	defer close(way)
	for {
		buf := make([]byte, 32<<10)
		n, err := from.Read(buf)
		if n > 0 {
			l.mu.Lock()
			d := time.Duration(50+l.rng.IntN(1500))*time.Microsecond + l.slow[client]
			l.mu.Unlock()
			way <- piece{time.Now().Add(d), buf[:n]}
		}
		if err != nil {
			if err != io.EOF {
				from.Close()
			}
			return
		}
	}
}

// Stall stops all traffic to and from a client for d.
func (l *Link) Stall(client int, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stall[client] = time.Now().Add(d)
}

// Slow sets a client's extra latency in each direction.
func (l *Link) Slow(client int, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slow[client] = d
}

// Reset breaks a client's connections.
func (l *Link) Reset(client int) {
	l.mu.Lock()
	list := l.conns[client]
	l.conns[client] = nil
	l.mu.Unlock()
	for _, c := range list {
		c.Close()
	}
}

// Freeze stops or resumes all traffic.
func (l *Link) Freeze(frozen bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = frozen
}

// Mend ends all stalls. Slow clients stay slow, because their latency stands for distance.
func (l *Link) Mend() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.stall)
}

// End closes the link and breaks every connection.
func (l *Link) End() {
	l.Close()
	l.Freeze(false)
	l.mu.Lock()
	var clients []int
	for client := range l.conns {
		clients = append(clients, client)
	}
	l.mu.Unlock()
	for _, client := range clients {
		l.Reset(client)
	}
}
