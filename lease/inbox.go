package lease

import "sync"

// inbox carries inputs from other goroutines to the loop.
type inbox struct {
	mu     sync.Mutex
	list   []input
	closed bool          // the loop has stopped
	wake   chan struct{} // has a buffer of one

	spare []input // the previous list, for reuse; owned by the loop
}

// input is one item for the loop.
type input interface{ handle(l *loop) }

// put adds an input. It returns false if the loop has stopped.
func (b *inbox) put(in input) bool {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		return false
	}
	b.list = append(b.list, in)
	first := len(b.list) == 1
	b.mu.Unlock()
	if first {
		wake(b.wake)
	}
	return true
}

// maxSpare limits the size of an array that is kept for reuse.
const maxSpare = 1 << 14

// process calls fn, in order, with every input added since the last call.
func (b *inbox) process(fn func(input)) {
	b.mu.Lock()
	list := b.list
	b.list, b.spare = b.spare, nil
	b.mu.Unlock()
	for i, in := range list {
		fn(in)
		list[i] = nil
	}
	if cap(list) <= maxSpare {
		b.spare = list[:0]
	}
}

// close rejects further inputs, and returns those that were not processed.
func (b *inbox) close() []input {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.list
	b.list, b.closed = nil, true
	return list
}
