package bound

import (
	"container/list"
	"context"
	"runtime"
	"sync"
)

// Turns lets one new client's work compute on each CPU at a time, after the work that is ready. Otherwise a crowd
// would fill Go's run queue, and each step of a renewal or of Raft would wait behind all of it.
//
// The oldest waiter goes first, because after a restart it is the holder with the earliest deadline. That order
// fails once clients give up waiting, because the oldest are then about to leave. So for each waiter
// that gives up, one turn goes to the newest. Work that has had a turn, and needs another, precedes both.
//
// The zero value is ready to use, and safe for concurrent use.
type Turns struct {
	mu      sync.Mutex
	running int
	// The waiting turns, oldest first.
	first, further list.List
	newestFirst    int // how many of the next first turns go to the newest waiter
}

// turn is one piece of work, from when it joins the queue until it leaves.
type turn struct {
	begun chan struct{}
	queue *list.List
	place *list.Element // nil once it has begun
}

func (t *turn) hasBegun() bool {
	select {
	case <-t.begun:
		return true
	default:
		return false
	}
}

// Take waits for a turn, or until ctx is done. The caller must not block before it calls end.
func (q *Turns) Take(ctx context.Context) (end func(), err error) { return q.take(ctx, &q.first) }

// TakeFurther is like Take, for a client that has had a turn. It precedes all new clients.
func (q *Turns) TakeFurther(ctx context.Context) (end func(), err error) {
	return q.take(ctx, &q.further)
}

func (q *Turns) take(ctx context.Context, queue *list.List) (end func(), err error) {
	t := q.join(queue)
	select {
	case <-t.begun:
		yield()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		q.leave(t)
		return nil, err
	}
	return func() { q.leave(t) }, nil
}

// yield begins each turn. It lets the goroutines that are ready run first, and the new clients among them join the queue.
func yield() { runtime.Gosched() }

// Waiting returns the number of turns that have not begun.
func (q *Turns) Waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.first.Len() + q.further.Len()
}

// join adds a turn to q.first or q.further. The caller must call leave exactly once.
func (q *Turns) join(queue *list.List) *turn {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := &turn{begun: make(chan struct{}), queue: queue}
	t.place = queue.PushBack(t)
	q.advance()
	return t
}

// leave ends a turn, or the wait for it.
func (q *Turns) leave(t *turn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.place == nil {
		q.running--
	} else {
		t.queue.Remove(t.place)
		q.newestFirst++
	}
	q.advance()
}

// advance begins as many turns as there are free CPUs. The caller must hold mu.
func (q *Turns) advance() {
	for q.running < runtime.GOMAXPROCS(0) {
		next := q.next()
		if next == nil {
			break
		}
		t := next.Value.(*turn)
		t.queue.Remove(next)
		t.place = nil
		q.running++
		close(t.begun)
	}
	if q.first.Len() == 0 { // the crowd has passed
		q.newestFirst = 0
	}
}

// next chooses the turn to begin, or returns nil if none waits. The caller must hold mu.
func (q *Turns) next() *list.Element {
	switch {
	case q.further.Len() > 0:
		return q.further.Back() // so that a handshake's last step does not wait behind the signatures of others
	case q.newestFirst > 0:
		q.newestFirst--
		return q.first.Back()
	}
	return q.first.Front()
}
