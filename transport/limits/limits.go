// Package limits caps the resources that client connections can consume on a gRPC server.
//
// gRPC accepts any response immediately and buffers it until the client reads, buffers
// incomplete requests, and reports neither. So the server wraps each connection in a
// Conn, which follows the HTTP/2 frame headers in both directions:
//
//	Conn.Read      opens a Call, counts its request bytes, and slows down control frames
//	Conn.Admit     reports whether there are too many calls
//	Call.Reserve   reserves memory for a large response
//	Call.Consumed  stops counting a request that the handler has received
//	Call.Track     counts a response until it is sent
//	Conn.Write     ends the Call with its last frame
//
// A Limiter adds up the calls and bytes of all its connections. When a total is too
// high, it closes the connections that use the most. A connection that sends too many
// control frames is slowed instead, because reconnecting would reset its allowance.
// Renewals have priority, because dropping them under load would expire every lease
// and multiply the load.
//
// The limits are per connection. They do not defend against a client that opens
// thousands of connections, or against a flood of valid requests that saturates the log.
//
// Most of its tests need a whole server, and `make test-api` runs them.
package limits

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Reason says why a connection was closed. Metrics use it as a label; no client sees it.
type Reason string

const (
	// SlowReader is a client that does not read its responses.
	SlowReader Reason = "SLOW_READER"
	// SilentCalls is a client that starts more than it finishes.
	SilentCalls Reason = "SILENT_CALLS"
)

// Config sets the limits of a Limiter. All fields are required.
type Config struct {
	Calls        int64         // open calls of all connections
	RequestBytes int64         // buffered request bytes of one connection
	TotalBytes   int64         // buffered requests and responses of all connections
	ReadTimeout  time.Duration // how long a client may leave its responses unread
	// Closed is notified just before a connection is closed for exceeding a limit.
	Closed func(c *Conn, why Reason)
}

// sweepInterval is how often the totals are checked, unless memory runs out sooner.
const sweepInterval = time.Second

// Limiter enforces the limits that connections share. It is safe for concurrent use.
type Limiter struct {
	cfg   Config
	turns *turns
	calls atomic.Int64  // open, on all connections
	bytes atomic.Int64  // buffered, on all connections
	full  chan struct{} // buffered; wakes Run when bytes exceeds the limit

	mu    sync.Mutex
	conns map[*Conn]struct{}
}

// New returns a Limiter. Its shared limits are enforced while Run runs.
func New(cfg Config) *Limiter {
	return &Limiter{cfg: cfg, turns: newTurns(), full: make(chan struct{}, 1), conns: make(map[*Conn]struct{})}
}

// Calls returns the number of open calls.
func (l *Limiter) Calls() int { return int(l.calls.Load()) }

// Bytes returns the size of the buffered requests and responses.
func (l *Limiter) Bytes() int64 { return l.bytes.Load() }

// Share returns one connection's equal share of total, at least 1.
func (l *Limiter) Share(total int64) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(total/int64(max(len(l.conns), 1)), 1)
}

func (l *Limiter) addBytes(n int64) {
	if l.bytes.Add(n) > l.cfg.TotalBytes && n > 0 {
		select {
		case l.full <- struct{}{}:
		default:
		}
	}
}

// Run closes connections that exceed a limit, until done is closed. It may be called once.
func (l *Limiter) Run(done <-chan struct{}) {
	var turns sync.WaitGroup
	defer turns.Wait()
	turns.Go(func() { l.turns.run(done) })
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	for wasCrowded := false; ; {
		select {
		case <-done:
			return
		case <-l.full:
		case now := <-tick.C:
			for _, c := range l.list() {
				if c.stalledFor(now) >= l.cfg.ReadTimeout {
					c.evict(SlowReader)
				}
			}
			// Rejected calls count until their error is sent, so tolerate a short burst.
			crowded := l.calls.Load() > 2*l.cfg.Calls
			if crowded && wasCrowded {
				l.evictLargest(2*l.cfg.Calls, (*Conn).openCalls)
			}
			wasCrowded = crowded
		}
		l.evictLargest(l.cfg.TotalBytes, (*Conn).memory)
	}
}

func (l *Limiter) list() []*Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.conns))
}

// usage is a connection's use of one resource, and the reason to report if it is evicted for it.
type usage struct {
	conn   *Conn
	amount int64
	reason Reason
}

// evictLargest closes the connections with the highest usage until the rest fits into limit.
func (l *Limiter) evictLargest(limit int64, measure func(*Conn) usage) {
	var all []usage
	var total int64
	for _, c := range l.list() {
		u := measure(c)
		all, total = append(all, u), total+u.amount
	}
	if total <= limit {
		return
	}
	slices.SortFunc(all, func(a, b usage) int { return cmp.Compare(b.amount, a.amount) })
	for ; total > limit; all = all[1:] {
		all[0].conn.evict(all[0].reason)
		total -= all[0].amount
	}
}
