package client

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/connectivity"
)

// jitter returns a random duration from half of d up to d, so that clients do not act in step.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }

// pauseAfter returns how long to wait after failing for the given time. The pause stays a fraction of
// that time, so a client notices the end of an election quickly, and is quiet during an outage.
func pauseAfter(failing time.Duration) time.Duration {
	return jitter(min(max(failing*2/3, 20*time.Millisecond), time.Second))
}

// dialLimit spaces out the dials to an endpoint that cannot be reached, however many calls need it.
type dialLimit struct {
	failingSince time.Time // zero if the endpoint works
	next         time.Time
}

// allow reports whether a connection in the given state must be dialed again now.
func (d *dialLimit) allow(state connectivity.State) bool {
	if state == connectivity.Ready {
		*d = dialLimit{}
	}
	if state != connectivity.TransientFailure || time.Now().Before(d.next) {
		return false
	}
	if d.failingSince.IsZero() {
		d.failingSince = time.Now()
	}
	d.next = time.Now().Add(pauseAfter(time.Since(d.failingSince)) / 2) // less than the pause of a single call
	return true
}

const (
	minRedialPause, maxRedialPause = 50 * time.Millisecond, 5 * time.Second
	// redialLinger is how long a replaced connection stays open for the calls in flight.
	redialLinger = time.Second
)

// redialLimit spaces out the reconnects during a long outage.
type redialLimit struct {
	last  time.Time
	pause time.Duration
}

// allow reports whether a reconnect is due, and if so doubles the pause before the next.
func (r *redialLimit) allow() bool {
	since := time.Since(r.last)
	if since < r.pause {
		return false
	}
	if since > 2*maxRedialPause {
		r.pause = 0
	}
	r.last, r.pause = time.Now(), min(max(2*r.pause, minRedialPause), maxRedialPause)
	return true
}

// redial replaces the connection to a member that cannot reach a leader, if there is no other
// endpoint to try. The endpoint may be a load balancer that picks a member for each connection.
func (cs *connections) redial(c *connection) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.conns) > 1 || cs.conns[0] != c || cs.ctx.Err() != nil || !cs.redials.allow() {
		return
	}
	cs.conns[0] = nil
	cs.closeLater(c)
}

// closeLater closes a replaced connection once the calls that have picked it had time to finish. The
// caller must hold cs.mu.
func (cs *connections) closeLater(c *connection) {
	cs.group.Go(func() {
		sleep(cs.ctx, redialLinger)
		c.Close()
	})
}
