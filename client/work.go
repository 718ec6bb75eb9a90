package client

import (
	"context"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// This file keeps Close from releasing a lock under which Do, Elect or Divide runs a function:
//
//	beginWork -> Close cancels the lock's context, but keeps renewing -> endWork releases the lock

// beginWork records that a function is about to run under a lease that no caller has seen yet. It fails
// if Close has already released the lease.
func (r *renewal) beginWork(s *session) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return ErrClosed
	}
	s.working = true
	return nil
}

// keep ends a session for its caller, but not its renewals. The caller must hold r.mu.
func (r *renewal) keep(s *session) {
	for _, l := range s.locks {
		r.clearAlarm(l)
	}
	s.cancel(ErrReleased) // an implicit lease shares its lock's context
	s.locks, s.kept = nil, true
	r.kept.Add(1)
	r.releases.Add(1)
}

// stopWorking undoes beginWork. If Close has kept the session, it ends it and reports true.
func (r *renewal) stopWorking(s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.working = false
	if s.kept {
		r.end(s, ErrReleased)
	}
	return s.kept
}

// endWork ends a session's lease if Close has kept it. If no server responds in time, the lease expires.
func (c *Client) endWork(s *session) {
	if !c.renewal.stopWorking(s) {
		return
	}
	defer c.renewal.releases.Done()
	defer c.renewal.kept.Add(-1)
	ctx, cancel := context.WithTimeout(c.ctx, closeTimeout)
	defer cancel()
	for { // connections.retry may refuse calls by now
		op := abandonOperation(&pb.AbandonRequest{RequestId: s.request})
		if !s.implicit {
			op = endLeaseOperation(s.id)
		}
		_, err := c.conns.tryRound(ctx, op, attemptOptions{timeout: c.conns.attemptTimeout()}, isFinal)
		if err == nil || isFinal(err) || !sleep(ctx, 100*time.Millisecond) {
			return
		}
	}
}

// refuseCalls makes pending and later calls fail with ErrClosed. Renewals continue.
func (cs *connections) refuseCalls() {
	cs.refusing.Store(true)
	list, _ := cs.all()
	for _, conn := range list {
		conn.interrupt(errRetryAttempt)
	}
}
