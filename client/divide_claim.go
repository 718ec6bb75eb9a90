package client

import (
	"context"
	"errors"
	"sync/atomic"
)

// claim is an item that a worker holds or has requested.
type claim struct {
	w      *worker
	lease  *Lease
	item   string
	isFree bool            // in the view, when the claim began
	member context.Context // done when the worker leaves or loses its lease
	ctx    context.Context // done when the worker no longer wants the item
	stop   context.CancelCauseFunc

	failure atomic.Pointer[string] // the error type to publish, or nil unless the function keeps failing
}

// newClaim records a claim. The caller must hold w.mu, and must call run.
func (w *worker) newClaim(member context.Context, lease *Lease, item string) *claim {
	cl := &claim{w: w, lease: lease, item: item, isFree: w.view.IsFree(item), member: member}
	cl.ctx, cl.stop = context.WithCancelCause(member)
	w.claims[item] = cl
	return cl
}

// run acquires the item, works on it, and releases it. After a failure it lingers, which delays the next claim.
func (cl *claim) run() {
	w := cl.w
	defer w.update(func() { delete(w.claims, cl.item) })
	l, err := cl.acquire()
	if err == nil {
		cl.hold(l)
		if errors.Is(context.Cause(cl.ctx), ErrReleased) { // by the function, which would otherwise run in a loop
			w.pause(cl.member, firstRestartPause)
		}
		return
	}
	wasStopped := cl.ctx.Err() != nil
	cl.stop(nil)
	switch {
	case wasStopped:
	case isPermanent(err):
		w.report(cl.item, err)
		w.pause(cl.member, jitter(lastRestartPause))
	case errors.Is(err, ErrExhausted):
		w.report(cl.item, err)
		w.pause(cl.member, jitter(w.refresh))
	default: // a rival was faster, or no server has responded
		sleep(cl.member, jitter(recheckPause))
	}
}

// acquire queues for the item, which asks its holder to release it. It does not queue behind a rival
// that took a free item first, because that would move the item twice.
func (cl *claim) acquire() (*Lock, error) {
	name := cl.w.group.ItemLock(cl.item)
	if cl.isFree {
		l, err := cl.try(name)
		if !isOnlyDelayed(err) {
			return l, err
		}
	}
	return cl.lease.Acquire(cl.ctx, name)
}

// try waits for its turn, so that the requests of a large share do not time out behind each other at a slow server.
func (cl *claim) try(name string) (*Lock, error) {
	select {
	case cl.w.trySlots <- struct{}{}:
		defer func() { <-cl.w.trySlots }()
		return cl.lease.TryAcquire(cl.ctx, name)
	case <-cl.ctx.Done():
		return nil, cl.ctx.Err()
	}
}

// isOnlyDelayed reports whether a lock was refused although it has no holder and no waiter, as during a lock-delay.
func isOnlyDelayed(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && len(e.Obstacles) == 1 && e.Obstacles[0].HolderCount == 0 && len(e.Obstacles[0].Ahead) == 0
}

// hold works on the item until the claim is stopped or the lock is lost or recalled, and then releases it.
func (cl *claim) hold(l *Lock) {
	w := cl.w
	l.stopJob = cl.stop
	defer giveBack(l)
	working, returned := context.WithCancel(context.Background())
	w.tasks.Go(func() {
		defer returned()
		cl.workUntilStopped(l)
	})
	select {
	case <-cl.ctx.Done():
	case <-l.Done():
		cl.stop(l.Err())
	case <-l.Recalled():
		cl.stop(ErrRecalled)
	}
	if !w.pause(working, w.ttl) {
		return
	}
	w.report(cl.item, ErrItemStuck)
	select {
	case <-working.Done():
	case <-l.Done(): // the item must not stay without an owner
		if w.client.renewal.isClosed() { // Close has kept the lock
			<-working.Done()
		}
	}
}
