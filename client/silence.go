package client

import (
	"cmp"
	"time"
)

const (
	minSilence, maxSilence = 250 * time.Millisecond, time.Second
	ticksPerTimeout        = 4
	// A slow server may be silent for responseTimeFactor times its last response time, up to maxAdaptiveTimeout.
	responseTimeFactor = 3
	maxAdaptiveTimeout = 10 * time.Second
)

// silence decides when to probe, leave and redial one endpoint. It does no I/O, and counts ticks instead of
// reading a clock. conformance/rules/silence.txt specifies it.
type silence struct {
	quiet           time.Duration // how long nothing has arrived while a call has waited
	adaptiveTimeout time.Duration // extends the timeout for a server that has proved slow
}

// circumstances is what those decisions depend on besides.
type circumstances struct {
	shortestTTL time.Duration // of any lease so far, or 0
	sawSilence  bool          // a connected server has gone silent since the last success
	isConnected bool
	isLone      bool // the user gave one endpoint, which may be a load balancer
}

// tickInterval is a quarter of the silence timeout. distlock run stops its command a quarter of the TTL
// after a renewal was due, so a timeout of an eighth leaves time for another server.
func tickInterval(shortestTTL time.Duration) time.Duration {
	return min(max(cmp.Or(shortestTTL, time.Hour)/8, minSilence), maxSilence) / ticksPerTimeout
}

type silenceStep int

const (
	stepWait     silenceStep = iota
	stepProbe                // send a health check, unless one is pending
	stepProbeAll             // to the standbys too, because whatever has silenced this connection may have silenced them
	stepSwitch               // send the pending calls to another endpoint
)

func (s *silence) restart() { s.quiet = 0 }

// tick returns the step that is due after one more interval without a response.
func (s *silence) tick(c circumstances) silenceStep {
	interval := tickInterval(c.shortestTTL)
	timeout := ticksPerTimeout * interval
	if c.isConnected {
		timeout = max(timeout, s.adaptiveTimeout)
	} else if c.sawSilence { // much of the lease is used up, and the dial continues in the background
		timeout /= 2
	}
	s.quiet += interval
	switch {
	case s.quiet >= timeout:
		s.restart()
		return stepSwitch
	case s.quiet+interval >= timeout:
		return stepProbeAll
	case s.quiet >= timeout/2:
		return stepProbe
	}
	return stepWait
}

func (s *silence) checked(took time.Duration) {
	s.adaptiveTimeout = min(responseTimeFactor*took, maxAdaptiveTimeout)
}

// renewed never raises the timeout, because the renewal may have waited for the leader or a disk.
func (s *silence) renewed(took time.Duration) {
	s.adaptiveTimeout = min(s.adaptiveTimeout, responseTimeFactor*took)
}

// redirected gives a follower time, because after a failover it may be forwarding thousands of renewals. The time
// that renewals have already waited counts too, because the follower may die just after a slow election.
func (s *silence) redirected(shortestTTL, waited time.Duration) {
	s.adaptiveTimeout = min(shortestTTL/3, max(maxAttempt-waited, 0))
}

// redial reports whether to replace a silent connection, whose probe has been unanswered for some time. After a
// restart, thousands of clients may be queued for a handshake, and dialing again would slow down all of them.
// But once a server has gone silent, a load balancer may have led the handshake to it too.
func (s *silence) redial(unanswered time.Duration, c circumstances) bool {
	timeout := max(ticksPerTimeout*tickInterval(c.shortestTTL), s.adaptiveTimeout)
	wait := timeout / 2
	switch {
	case !c.sawSilence:
		wait = max(wait, c.shortestTTL/4)
	case c.isConnected:
		wait = 0
	case c.isLone && timeout < maxAdaptiveTimeout: // the first tries must fit into a short TTL
		wait /= 2
	}
	if unanswered < wait {
		return false
	}
	s.adaptiveTimeout = min(2*timeout, maxAdaptiveTimeout) // it may only be slow
	return true
}

// renewalWatch decides when to leave a server that responds, and so is never silent, but answers no renewals.
// conformance/rules/silence.txt specifies it.
type renewalWatch struct {
	conn     *connection   // where renewals are unanswered, or nil
	since    time.Duration // when the first of them was sent
	received uint64        // how much had arrived there by then
	hasLeft  bool          // another server has already used up much of the lease

	isWaiting bool          // a renewal has been sent to any server since the last success
	firstSent time.Duration // when the first of those was sent
}

func (w *renewalWatch) sent(conn *connection, received uint64, now time.Duration) {
	if !w.isWaiting {
		w.isWaiting, w.firstSent = true, now
	}
	if conn != w.conn {
		w.conn, w.since, w.received = conn, now, received
	}
}

func (w *renewalWatch) renewed() { *w = renewalWatch{} }

// waited returns how long renewals have gone without a success, on all servers together.
func (w *renewalWatch) waited(now time.Duration) time.Duration {
	if !w.isWaiting {
		return 0
	}
	return now - w.firstSent
}

// leave reports whether a renewal that is due must go to the next endpoint.
func (w *renewalWatch) leave(conn *connection, received uint64, now, ttl time.Duration, isLone bool) bool {
	limit := ttl * 3 / 10
	if w.hasLeft {
		limit = ttl / 16
	}
	if conn != w.conn || received == w.received || now-w.since < min(limit, maxAttempt) {
		return false
	}
	w.conn, w.hasLeft = nil, !isLone
	return true
}
