package lease

import "sync"

// inbox is how other goroutines reach the loop.
type inbox struct {
	mu     sync.Mutex
	list   []input
	spare  []input       // the loop's last list, emptied, for reuse
	closed bool          // the loop is over
	wake   chan struct{} // buffered, one
}

// input is one item for the loop.
type input interface{ handle(l *loop) }

// put hands an input to the loop; false when the loop is over.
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
		select {
		case b.wake <- struct{}{}:
		default:
		}
	}
	return true
}

// maxSpare bounds the arrays that are kept for reuse.
const maxSpare = 1 << 14

// process calls fn, in order, with every input put since the last take.
func (b *inbox) process(fn func(input)) {
	b.mu.Lock()
	list := b.list
	b.list, b.spare = b.spare, nil
	b.mu.Unlock()
	for i, in := range list {
		fn(in)
		list[i] = nil
	}
	if cap(list) > maxSpare {
		list = nil
	}
	b.mu.Lock()
	b.spare = list[:0]
	b.mu.Unlock()
}

// close accepts nothing more, and returns the inputs that were not taken.
func (b *inbox) close() []input {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := b.list
	b.list, b.closed = nil, true
	return list
}
