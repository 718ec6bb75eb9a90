package gateway

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"
)

// bufferLimiter limits how many large bodies are buffered for clients that are slow to read or
// send. Small bodies do not need a slot.
type bufferLimiter struct {
	slots chan struct{}

	mu     sync.Mutex
	active map[*transfer]struct{} // transfers that are waiting for their clients
}

// transfer sets the deadline for a client's next read or write.
type transfer struct{ setDeadline func(time.Time) error }

const (
	maxSlots         = 32
	smallBody        = 64 << 10 // bytes; also the size of one write
	ioTimeout        = 10 * time.Second
	contendedTimeout = time.Second // applies while other requests are waiting for a slot
)

func newBufferLimiter() *bufferLimiter {
	return &bufferLimiter{slots: make(chan struct{}, maxSlots), active: make(map[*transfer]struct{})}
}

// enter waits for a slot. If none is free, it shortens the deadlines of the current transfers.
func (r *bufferLimiter) enter(ctx context.Context) (leave func(), err error) {
	leave = sync.OnceFunc(func() { <-r.slots })
	select {
	case r.slots <- struct{}{}:
		return leave, nil
	default:
	}
	r.mu.Lock()
	for p := range r.active {
		p.setDeadline(time.Now().Add(contendedTimeout)) // network deadlines use the real clock
	}
	r.mu.Unlock()
	select {
	case r.slots <- struct{}{}:
		return leave, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// withDeadlines runs steps, which must call next to set the deadline before each wait for the client.
func (r *bufferLimiter) withDeadlines(until func(time.Time) error, steps func(next func())) {
	p := &transfer{until}
	next := func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		within := ioTimeout
		if len(r.slots) == cap(r.slots) {
			within = contendedTimeout
		}
		r.active[p] = struct{}{}
		until(time.Now().Add(within))
	}
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.active, p)
	}()
	steps(next)
}

// write writes a response that may be large.
func (r *bufferLimiter) write(w http.ResponseWriter, body []byte) {
	r.withDeadlines(http.NewResponseController(w).SetWriteDeadline, func(next func()) {
		for part := range slices.Chunk(body, smallBody) {
			next()
			if _, err := w.Write(part); err != nil {
				return
			}
		}
	})
}
