package client

import (
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/connectivity"
)

const (
	// Fewer endpoints than this are not the members of a cluster that can fail over.
	minStandbyEndpoints = 3
	// A renewal that takes longer than busyRenewal suggests that the servers have no time for more handshakes.
	busyRenewal                      = 250 * time.Millisecond
	minStandbyPause, maxStandbyPause = 2 * time.Second, 5 * time.Minute
)

// standbyLimit spaces out the dials for a standby connection.
type standbyLimit struct {
	next  time.Time
	pause time.Duration
}

// keepStandby runs after each renewal, and makes sure that a client with leases is connected to a second member.
// Otherwise all holders would need a handshake within one renewal interval after a failover. It does not block.
func (cs *connections) keepStandby(renewalTook time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.renewed = true
	if len(cs.endpoints) < minStandbyEndpoints || renewalTook > busyRenewal {
		return
	}
	if _, ok := cs.nextReady(); ok {
		cs.standby = standbyLimit{}
		return
	}
	if time.Now().Before(cs.standby.next) {
		return
	}
	cs.standby.pause = min(max(2*cs.standby.pause, minStandbyPause), maxStandbyPause)
	cs.standby.next = time.Now().Add(jitter(cs.standby.pause))
	if c, err := cs.connect(cs.chooseStandby()); err == nil {
		c.Connect()
	}
}

// chooseStandby returns a random other endpoint, if possible one whose last dial has not failed. The caller
// must hold cs.mu.
func (cs *connections) chooseStandby() (index int) {
	for _, offset := range rand.Perm(len(cs.conns) - 1) {
		index = (cs.current + 1 + offset) % len(cs.conns)
		if c := cs.conns[index]; c == nil || c.GetState() == connectivity.Idle {
			break
		}
	}
	return index
}

// nextReady returns the first endpoint after the current one that is connected. The caller must hold cs.mu.
func (cs *connections) nextReady() (index int, ok bool) {
	for offset := 1; offset < len(cs.conns); offset++ {
		index = (cs.current + offset) % len(cs.conns)
		if c := cs.conns[index]; c != nil && c.GetState() == connectivity.Ready {
			return index, true
		}
	}
	return 0, false
}
