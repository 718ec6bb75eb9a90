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
	stall     stall
}

// Wrap returns conn with limits. abort must close the underlying socket without
// blocking, held returns the bytes that the server holds for the client outside of
// gRPC, and pool receives the buffers passed to Call.Track once they are sent.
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
		c.forget() // gRPC notices only later, and no other connection should be evicted meanwhile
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

// backlogged reports whether the client has left so much unfinished or unread that its requests
// should be throttled. Closing the connection this early would only make it reconnect.
func (c *Conn) backlogged() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests+c.responses > c.limiter.cfg.RequestBytes*3/4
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

// stalledFor returns how long the client has made no progress on its pending responses, or on
// any one response that holds a budget reservation and so blocks other calls. Only Run calls it.
func (c *Conn) stalledFor(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	longest := c.stall.duration(now, c.responses > 0)
	if c.responses > 0 {
		for _, call := range c.calls {
			longest = max(longest, call.stall.duration(now, call.unsent > 0 && call.reserved != [budgets]int64{}))
		}
	}
	return longest
}

// stall is the time since which responses have made no progress. Progress resets it to zero.
type stall time.Time

func (s *stall) duration(now time.Time, waiting bool) time.Duration {
	if !waiting || time.Time(*s).IsZero() {
		*s = stall(now)
	}
	return now.Sub(time.Time(*s))
}
