package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// cleanup owns what the server must still be told: requests to abandon, and
// releases and revocations that were not answered. The client relies on none of
// these holds any more.
//
// One goroutine runs while there are tasks, and retries each until it is answered
// or obsolete. Close stops that and flushes the rest on its own goroutine.
type cleanup struct {
	*env
	conns   *connections
	renewal *renewal
	group   sync.WaitGroup // the goroutine of run

	mu      sync.Mutex // guards what follows
	tasks   []*task    // oldest first
	running bool
	stopped bool
}

// task is one operation for cleanup to deliver.
type task struct {
	op       *pb.Operation // a Grant is repeated to learn which lease to end
	fallback *pb.Operation // the plain release, if op is a hand-over
	request  uint64        // id of an acquisition with its own lease, which Close abandons in bulk
	cluster  *cluster      // whose lease ids and tokens op names; nil for the current one
	session  *session      // the lease that it is under; nil if that is not a session of this client
	added    time.Duration
	expires  time.Duration // when the lease has certainly ended, if session is nil; 0 for never

	// These belong to the goroutine that sends the task.
	awaySince time.Time // when the receiver of the hand-over was first disconnected
	done      bool
}

// handOverGrace is how long a lock is kept for a disconnected receiver.
const handOverGrace = 2 * time.Second

// receiverAway reports whether a hand-over has failed because its receiver is
// disconnected and may still come back.
func (t *task) receiverAway(err error) bool {
	if withReason(err, "WAITER_AWAY") == nil {
		return false
	}
	if t.awaySince.IsZero() {
		t.awaySince = time.Now()
	}
	return time.Since(t.awaySince) < handOverGrace
}

// needsFallback reports whether a hand-over has failed for good, with the lock still held.
func (t *task) needsFallback(err error) bool {
	return t.fallback != nil && answered(err) && !t.receiverAway(err) && !errors.Is(err, ErrNotHeld) && !errors.Is(err, ErrLeaseGone)
}

// send delivers a task on the caller's goroutine, until it is answered or ctx ends.
// If the fallback was needed, refused is the error of the hand-over.
func (q *cleanup) send(ctx context.Context, t *task) (err, refused error) {
	_, err = q.conns.doIn(ctx, t.cluster, t.op)
	for t.receiverAway(err) && ctx.Err() == nil {
		time.Sleep(pollInterval)
		_, err = q.conns.doIn(ctx, t.cluster, copyOperation(t.op))
	}
	if !t.needsFallback(err) {
		return err, nil
	}
	refused, t.op, t.fallback = err, t.fallback, nil
	_, err = q.conns.doIn(ctx, t.cluster, t.op)
	return err, refused
}

// add delivers a task in the background.
func (q *cleanup) add(t task) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t.added = q.now()
	if t.session != nil && !q.renewal.addTask(t.session, t.added) {
		return
	}
	q.tasks = append(q.tasks, &t)
	if !q.running && !q.stopped {
		q.running = true
		q.group.Go(q.run)
	}
}

// remove deletes the tasks that match.
func (q *cleanup) remove(match func(*task) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.tasks = slices.DeleteFunc(q.tasks, func(t *task) bool {
		matches := match(t)
		if matches && t.session != nil {
			q.renewal.removeTask(t.session, t.added)
		}
		return matches
	})
}

// isObsolete reports whether the lease of a task has certainly ended.
func (q *cleanup) isObsolete(t *task) bool {
	if t.session != nil {
		return !q.renewal.mayBeAlive(t.session)
	}
	return t.expires != 0 && q.now() > t.expires
}

// run sends the tasks in rounds until there are none, or Close begins.
func (q *cleanup) run() {
	const minPause = 10 * time.Millisecond
	for pause := minPause; ; {
		q.remove(q.isObsolete)
		q.mu.Lock()
		tasks := slices.Clone(q.tasks)
		running := len(tasks) > 0 && !q.stopped
		q.running = running
		q.mu.Unlock()
		if !running {
			return
		}
		inParallel(tasks, func(t *task) { t.done = q.attempt(t) })
		q.remove(func(t *task) bool { return t.done })
		switch {
		case !slices.ContainsFunc(tasks, func(t *task) bool { return !t.done }):
			pause = minPause
		case sleep(q.accepting, pause):
			pause = min(2*pause, 500*time.Millisecond)
		default:
			return
		}
	}
}

// attempt sends a task once, and reports whether it is done.
func (q *cleanup) attempt(t *task) bool {
	in := cmp.Or(t.cluster, q.conns.cluster.Load())
	answer, err := q.conns.tryOnce(q.ctx, copyOperation(t.op), attemptOptions{timeout: q.conns.attemptTimeout(), cluster: in}, definite)
	switch id := answer.GetGrant().GetLeaseId(); {
	case id != 0:
		return q.attempt(&task{cluster: in, op: abandonOperation(&pb.AbandonRequest{LeaseId: id, EndLease: true})})
	case t.needsFallback(err):
		return q.attempt(&task{cluster: in, op: t.fallback})
	}
	return err == nil || answered(err) && !t.receiverAway(err)
}

// stop ends the background rounds. Tasks can still be added, for flush.
func (q *cleanup) stop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stopped = true
}

// takeAll removes all tasks and returns them. It is for when all sessions end.
func (q *cleanup) takeAll() []*task {
	q.mu.Lock()
	defer q.mu.Unlock()
	tasks := q.tasks
	q.tasks = nil
	return tasks
}

// maxAbandon bounds the requests in one AbandonRequest.
const maxAbandon = 4096

// flush ends the sessions of a closed client and delivers the remaining tasks, as
// far as ctx allows.
func (q *cleanup) flush(ctx context.Context, sessions []*session) {
	var requests []uint64
	var jobs []func()
	for _, s := range sessions {
		if s.own {
			requests = append(requests, s.request)
		} else {
			jobs = append(jobs, func() { q.endLease(ctx, s.cluster, s.id, s.locksAtClose) })
		}
	}
	for _, t := range q.takeAll() {
		switch {
		case t.fallback != nil: // an Abandon would hand nothing over
			jobs = append(jobs, func() { q.send(ctx, &task{op: t.op, fallback: t.fallback, cluster: t.cluster}) })
		case t.request != 0:
			requests = append(requests, t.request)
		case t.session == nil || !slices.Contains(sessions, t.session):
			jobs = append(jobs, func() {
				in := cmp.Or(t.cluster, q.conns.cluster.Load())
				answer, _ := q.conns.doIn(ctx, in, copyOperation(t.op))
				if id := answer.GetGrant().GetLeaseId(); id != 0 {
					q.endLease(ctx, in, id, nil)
				}
			})
		}
	}
	for chunk := range slices.Chunk(requests, maxAbandon) {
		jobs = append(jobs, func() { q.abandonMany(ctx, chunk) })
	}
	inParallel(jobs, func(job func()) { job() })
}

// endLease ends a lease and everything under it, without lock-delay.
func (q *cleanup) endLease(ctx context.Context, in *cluster, id uint64, locks []*Lock) {
	_, err := q.conns.doIn(ctx, in, abandonOperation(&pb.AbandonRequest{LeaseId: id, EndLease: true}))
	if !errors.Is(err, ErrInvalid) {
		return
	}
	// An older server refuses an Abandon without a request id.
	var group sync.WaitGroup
	for _, l := range locks {
		group.Go(func() { q.conns.doIn(ctx, in, releaseOperation(id, l.names[0], l.token)) })
	}
	group.Wait()
	q.conns.doIn(ctx, in, revokeOperation(id, q.owner))
}

// abandonMany ends acquisitions that have their own leases.
func (q *cleanup) abandonMany(ctx context.Context, ids []uint64) {
	_, err := q.conns.do(ctx, abandonOperation(&pb.AbandonRequest{RequestIds: ids}))
	if errors.Is(err, ErrInvalid) { // an older server takes one at a time
		inParallel(ids, func(id uint64) { q.conns.do(ctx, abandonOperation(&pb.AbandonRequest{RequestId: id})) })
	}
}

// inParallel calls fn for each element, at most 64 at a time, and waits for all.
func inParallel[T any](list []T, fn func(T)) {
	var group sync.WaitGroup
	slots := make(chan struct{}, 64)
	for _, one := range list {
		slots <- struct{}{}
		group.Go(func() {
			fn(one)
			<-slots
		})
	}
	group.Wait()
}
