package client

// Share returns another handle of the same hold, for code that was written for a
// reentrant lock: it calls Share where it took the lock again, and Release as before.
// The lock is given back when every handle has been released. Until then they have one
// context, which HandOver by any of them ends for all. A handle of a lock that was
// lost or released is so too.
//
// Only the client counts: for the server two acquisitions always exclude each other,
// because it cannot know which of them belong together.
func (l *Lock) Share() *Lock {
	l.client.renewal.mu.Lock()
	defer l.client.renewal.mu.Unlock()
	other := *l
	other.first = l.hold()
	if !l.given {
		other.first.others++
	}
	return &other
}

// hold returns the first handle, which has the state of the hold.
func (l *Lock) hold() *Lock {
	if l.first != nil {
		return l.first
	}
	return l
}

// dropHandle releases this handle, or all handles of its hold, and reports whether none
// is left. The caller must hold renewal.mu.
func (l *Lock) dropHandle(all bool) bool {
	h := l.hold()
	if !l.given && l != h {
		h.others--
	}
	l.given = true
	if all {
		h.given, h.others = true, 0
	}
	return h.given && h.others == 0
}
