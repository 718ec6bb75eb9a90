package client

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/proto/reason"
)

const (
	maxEndpoints = 32               // limits those that lookups add
	standbyPause = 15 * time.Second // between dials to an unreachable endpoint that no call needs
)

// pick returns the connection for the next attempt.
func (cs *connections) pick() (*connection, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if e := cs.current; e.state() == idle && e.conn != nil && e.conn.received.Load() > 0 {
		cs.dialAhead(cs.chooseNext()...) // the server has closed the connection, so it has stopped or is a follower by now
	}
	return cs.connect(cs.current)
}

// handleFailure handles the failure of an attempt. It reports whether the next attempt goes somewhere new, and so needs no pause.
func (cs *connections) handleFailure(failed *connection, err *Error) (isNew bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	e := failed.endpoint
	if err.rerouted || cs.current.conn != failed { // the failure has been handled
		return true
	}
	forwardingFailed := err.Code == codes.DeadlineExceeded && failed.detour.Load() != nil
	if err.Leader != "" {
		if cs.redirect(failed, err.Leader) {
			return true
		}
		failed.detour.Load().startSearch()
	}
	cs.dialAhead(cs.failOver()...)
	if !cs.hasFailed(cs.current) {
		return true
	}
	// A lone endpoint may be a load balancer, which picks a member for each connection.
	hasNoLeader := err.Reason == reason.NotLeader || forwardingFailed
	if hasNoLeader && cs.loneTarget && cs.rebalances.allow(time.Now(), maxRebalancePause, jitter) {
		cs.discard(e)
	}
	return false
}

// recordSuccess ends a round of failures.
func (cs *connections) recordSuccess() {
	if cs.releaseTimedOut.Load() {
		cs.releaseTimedOut.Store(false)
	}
	if !cs.isFailing.Load() {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.endRound()
	cs.sawSilence, cs.rebalances, cs.current.dials = false, dialLimit{}, dialLimit{}
}

// leaveIfIgnored fails over if the current server ignores renewals. The pending ones still count if they succeed.
func (cs *connections) leaveIfIgnored(ttl time.Duration) {
	cs.mu.Lock()
	conn := cs.current.conn
	isIgnored := conn != nil && cs.renewals.leave(conn, conn.received.Load(), cs.now(), ttl, cs.loneTarget)
	cs.mu.Unlock()
	if isIgnored {
		cs.handleFailure(conn, &Error{Code: codes.DeadlineExceeded})
	}
}

// noteRenewal records that a renewal is about to be sent on a connection.
func (cs *connections) noteRenewal(conn *connection) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.renewals.sent(conn, conn.received.Load(), cs.now())
}

// afterRenewal improves the client's connections by one step, unless the servers are busy. It does not block.
func (cs *connections) afterRenewal(took time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.renewals.renewed()
	for _, e := range cs.endpoints {
		e.silence.renewed(took)
	}
	current, isQuick := cs.current.conn, cs.renewed(took)
	switch {
	case current == nil, !isQuick:
	case current.detour.Load() != nil:
		current.detour.Load().startSearch()
	case cs.needsStandby():
		cs.addStandby()
	}
}

// addStandby connects to another member in advance. Otherwise all holders would need a handshake within one
// renewal interval after a failover. The caller must hold cs.mu.
func (cs *connections) addStandby() {
	for _, i := range rand.Perm(len(cs.endpoints)) {
		e := cs.endpoints[i]
		if state := e.state(); (state == idle || state == down) && time.Since(e.dials.next) >= standbyPause {
			cs.dialAhead(e)
			e.dials.next = time.Now()
			return
		}
	}
}

// dialAhead connects to endpoints without making a call wait for them. The caller must hold cs.mu.
func (cs *connections) dialAhead(endpoints ...*endpoint) {
	for _, e := range endpoints {
		if conn, err := cs.connect(e); err == nil {
			cs.probe(conn)
		}
	}
}
