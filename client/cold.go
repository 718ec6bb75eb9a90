package client

import (
	"time"

	"google.golang.org/grpc/connectivity"
)

// A connection is cold until it has served an operation. After a restart or failover, thousands of clients
// may be connecting to the same server, so the first renewal can take seconds. Repeating it, probing the
// server or dialing again would slow down all of them, so a renewal on a cold connection gets more time
// instead. That ends once any server has been found silent, because the new connection may lead to the
// same server, through a load balancer.

// isCold reports whether renewals on the connection get more time.
func (c *connection) isCold() bool {
	if c.pool.sawSilence.Load() {
		return false
	}
	return c.isNew() || c.GetState() != connectivity.Ready
}

// isNew reports whether the server has accepted the TCP connection, but has not served an operation on it.
func (c *connection) isNew() bool { return c.level.connects.Load() > c.servedOn.Load() }

// noteServed records that an operation has succeeded.
func (c *connection) noteServed() {
	c.servedOn.Store(c.level.connects.Load())
	c.stoppedOn.Store(0)
}

// coldTimeout extends a renewal's timeout from a third to half of the TTL, which is all that the lease has left.
func coldTimeout(timeout time.Duration) time.Duration { return timeout + timeout/2 }

// extraSilence returns how much longer than usual a server may be silent while only renewals wait for it.
// A host that does not even accept the TCP connection gets no extra time.
func (c *connection) extraSilence() time.Duration {
	if !c.isNew() || !c.isCold() {
		return 0
	}
	return min(time.Duration(c.pool.shortestTTL.Load())/4, maxProbeTimeout)
}

// repeatsAreUseless reports whether a repeated renewal would only queue behind the one that is in flight.
// That is also the case at a follower, which retries by itself, unless it may be one of several behind a proxy.
func (cs *connections) repeatsAreUseless() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	current := cs.conns[cs.current]
	if current == nil || current.renewals.Load() == 0 {
		return false
	}
	isFollower := current.detour.Load() != nil && len(cs.endpoints) > 1
	return isFollower || current.isCold()
}
