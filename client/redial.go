package client

import "time"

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
	cs.group.Go(func() {
		sleep(cs.ctx, redialLinger)
		c.Close()
	})
}
