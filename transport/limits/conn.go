package limits

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/mem"
)

// Conn is a client connection, below gRPC and above TLS. Its methods are safe for
// concurrent use, except where they say otherwise.
type Conn struct {
	net.Conn
	limiter *Limiter
	abort   func()       // closes the socket without blocking
	held    func() int64 // bytes that the server holds for the client elsewhere
	pool    mem.BufferPool
	budgets [budgets]*semaphore.Weighted
	evicted atomic.Bool

	in  reader // owned by gRPC's reading goroutine
	out writer // owned by gRPC's writing goroutine
	pacer

	mu        sync.Mutex
	calls     map[uint32]*Call // open calls by stream ID; nil once closed
	requests  int64            // bytes buffered for requests
	responses int64            // bytes buffered for responses
	stalled   time.Time        // since when responses have waited without progress; zero if they have not
}

// Wrap returns conn with limits. abort must close the underlying socket without
// blocking, held returns the bytes that the server holds for the client outside of
// gRPC, and pool takes back the buffers passed to Track.
func (l *Limiter) Wrap(conn net.Conn, abort func(), held func() int64, pool mem.BufferPool) *Conn {
	c := &Conn{Conn: conn, limiter: l, abort: abort, held: held, pool: pool, in: newReader(conn), calls: make(map[uint32]*Call)}
	c.turns = l.turns
	for i := range c.budgets {
		c.budgets[i] = semaphore.NewWeighted(budgetBytes)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = struct{}{}
	return c
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.forget()
	return c.Conn.Close()
}

// evict closes a connection that has exceeded a limit.
func (c *Conn) evict(why Reason) {
	if !c.evicted.Swap(true) {
		c.limiter.cfg.Closed(c, why)
		c.abort()
		c.forget() // gRPC notices later, and nobody else must be evicted meanwhile
	}
}

// forget removes the connection from the totals.
func (c *Conn) forget() {
	l := c.limiter
	l.mu.Lock()
	delete(l.conns, c)
	l.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls != nil {
		l.calls.Add(-int64(len(c.calls)))
		l.addBytes(-c.requests - c.responses)
		c.calls = nil
	}
}

// count adds n to c.requests or c.responses. The caller must hold c.mu.
func (c *Conn) count(counter *int64, n int64) {
	if c.calls != nil && n != 0 {
		*counter += n
		c.limiter.addBytes(n)
	}
}

// Calls returns the number of open calls.
func (c *Conn) Calls() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.calls)
}

func (c *Conn) openCalls() usage { return usage{c, int64(c.Calls()), SilentCalls} }

func (c *Conn) memory() usage {
	held := c.held()
	c.mu.Lock()
	defer c.mu.Unlock()
	u := usage{c, c.requests + c.responses + held, SilentCalls}
	if c.responses+held > c.requests {
		u.reason = SlowReader
	}
	return u
}

// stalledFor returns how long responses have waited without the client reading any.
func (c *Conn) stalledFor(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.responses == 0 || c.stalled.IsZero() {
		c.stalled = now
	}
	return now.Sub(c.stalled)
}

// Track counts an encoded response until gRPC has sent or dropped it. gRPC does not
// report that for buffers of up to 1 KiB, so buf must have a larger capacity.
func (c *Conn) Track(buf *[]byte) mem.BufferSlice {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count(&c.responses, int64(cap(*buf)))
	return mem.BufferSlice{mem.NewBuffer(buf, (*tracker)(c))}
}

// tracker is the mem.BufferPool to which gRPC returns tracked responses.
type tracker Conn

func (t *tracker) Get(n int) *[]byte { return t.pool.Get(n) }

func (t *tracker) Put(buf *[]byte) {
	c := (*Conn)(t)
	c.mu.Lock()
	c.count(&c.responses, -int64(cap(*buf)))
	c.mu.Unlock()
	c.pool.Put(buf)
}
