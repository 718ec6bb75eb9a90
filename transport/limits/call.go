package limits

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// Call is a gRPC call, from its first frame until its last one is sent or the client
// resets it. That may be long after its handler has returned. All methods do nothing
// on a nil Call.
type Call struct {
	conn *Conn

	// Guarded by conn.mu.
	ended    bool
	unread   int64 // request bytes that the handler has not consumed
	buffered int64 // the memory of the frames that hold them
	extra    int64 // memory that counts until the call ends
	reserved [budgets]int64
}

const (
	freeHeaders    = 2 << 10 // bytes of a call's headers that do not count
	headerOverhead = 100     // bytes that a header takes besides its text
)

// Admit returns the call whose headers gRPC has just read, and reports whether there
// is room for it. Beyond Config.Calls, only connections within their equal share get
// room, so that no client can shut out the others. It must be called from gRPC's tap.
func (c *Conn) Admit(headers metadata.MD) (call *Call, ok bool) {
	var size int64
	for key, values := range headers {
		for _, v := range values {
			size += int64(len(key) + len(v) + headerOverhead)
		}
	}
	call = c.in.newest
	if size > freeHeaders {
		call.Charge(size)
		c.Pace(int(size >> 10))
	}
	l := c.limiter
	return call, l.calls.Load() <= l.cfg.Calls || int64(c.Calls()) <= l.Share(l.cfg.Calls)
}

// Charge counts n more request bytes until the call ends.
func (call *Call) Charge(n int64) {
	call.update(func() { call.extra += n })
}

// Consumed reports that the handler has taken a request message of the given size.
func (call *Call) Consumed(size int) {
	n := int64(messageHeader + size)
	call.update(func() {
		if n >= call.unread {
			call.unread, call.buffered = 0, 0
			return
		}
		call.buffered -= call.buffered * n / call.unread
		call.unread -= n
	})
}

// update changes the memory of an open call, and enforces the connection's limit.
func (call *Call) update(change func()) {
	if call == nil {
		return
	}
	c := call.conn
	c.mu.Lock()
	if !call.ended {
		before := call.buffered + call.extra
		change()
		c.count(&c.requests, call.buffered+call.extra-before)
	}
	tooMuch := c.requests > c.limiter.cfg.RequestBytes
	c.mu.Unlock()
	if tooMuch {
		c.evict(SilentCalls)
	}
}

// Budget is a connection's room for large responses of one kind.
type Budget int

// Renewals have their own budget, so that they never wait behind a listing.
const (
	Reads Budget = iota
	Renewals
	budgets

	budgetBytes = 4 << 20
)

// Reserve waits until a budget has room for a response of about n bytes, and takes the
// room until the call ends. So while a client does not read, its further calls wait
// as small requests instead of large responses. A call may reserve once. Error: ctx's.
func (call *Call) Reserve(ctx context.Context, b Budget, n int64) error {
	if call == nil {
		return nil
	}
	c, n := call.conn, min(n, budgetBytes)
	if err := c.budgets[b].Acquire(ctx, n); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.ended {
		c.budgets[b].Release(n)
		return context.Canceled
	}
	call.reserved[b] = n
	return nil
}

// open starts a call, and returns the number of open calls.
func (c *Conn) open(id uint32) (*Call, int) {
	call := &Call{conn: c}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls != nil {
		c.calls[id] = call
		c.limiter.calls.Add(1)
	}
	return call, len(c.calls)
}

// find returns an open call, or nil.
func (c *Conn) find(id uint32) *Call {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls[id]
}

// end ends a call, if it is open.
func (c *Conn) end(id uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.calls[id]
	if call == nil {
		return
	}
	delete(c.calls, id)
	c.limiter.calls.Add(-1)
	call.ended = true
	c.count(&c.requests, -call.buffered-call.extra)
	for b, n := range call.reserved {
		if n > 0 {
			c.budgets[b].Release(n)
		}
	}
}
