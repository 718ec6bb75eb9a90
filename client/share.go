package client

// Share returns another handle to the same hold, for code that expects a reentrant lock.
// Call Share instead of acquiring the lock again, and call Release on each handle.
//
// The lock is released when its last handle is released. Until then, all handles share one
// context. HandOver on any handle releases all of them. Sharing a lost or released handle
// returns a handle in the same state.
//
// Handles are counted only in the client. On the server, two acquisitions always exclude
// each other, because it cannot know which ones belong together.
func (l *Lock) Share() *Lock {
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	other := *l
	other.original = l.primary()
	if !l.released {
		other.original.sharedHandles++
	}
	return &other
}

// primary returns the first handle, which holds the state that all handles share.
func (l *Lock) primary() *Lock {
	if l.original != nil {
		return l.original
	}
	return l
}

// dropHandle releases this handle, or all handles of its hold, and reports whether none
// is left. The caller must hold renewal.mu.
func (l *Lock) dropHandle(all bool) bool {
	h := l.primary()
	if !l.released && l != h {
		h.sharedHandles--
	}
	l.released = true
	if all {
		h.released, h.sharedHandles = true, 0
	}
	return h.released && h.sharedHandles == 0
}
