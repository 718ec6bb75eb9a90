package client

import (
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/proto/reason"
)

const (
	maxEndpoints      = 32                     // limits those that lookups and redirects add
	maxStandbys       = 2                      // in a cluster of three, one of them is the next leader
	busyMargin        = 50 * time.Millisecond  // the servers are busy if a renewal takes this much more than twice the fastest
	standbyPause      = 15 * time.Second       // between dials to an unreachable endpoint that no call needs
	maxDialPause      = 500 * time.Millisecond // for an endpoint that a call needs
	maxRebalancePause = 5 * time.Second        // to get another member from a load balancer
)

// pick returns the connection for the next attempt.
func (cs *connections) pick() (*connection, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if e := cs.current; e.state() == idle && e.conn != nil && e.conn.received.Load() > 0 {
		cs.chooseNext() // the server has closed the connection, so it has stopped or is a follower by now
	}
	return cs.connect(cs.current)
}

// chooseNext sets the current endpoint. Ties go in order, starting at the current one. The caller must hold cs.mu.
func (cs *connections) chooseNext() {
	i := slices.Index(cs.endpoints, cs.current)
	cs.current = slices.MinFunc(slices.Concat(cs.endpoints[i:], cs.endpoints[:i]), func(a, b *endpoint) int {
		return slices.Compare(rank(a.state(), a.failedAt), rank(b.state(), b.failedAt))
	})
}

// markFailed moves an endpoint to the end of the round. The caller must hold cs.mu.
func (cs *connections) markFailed(e *endpoint) { e.failedAt = cs.failures.Add(1) }

// failOver handles the failure of an attempt. It reports whether the next attempt goes somewhere new, and so needs no pause.
func (cs *connections) failOver(failed *connection, err *Error) (isNew bool) {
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
	cs.markFailed(e)
	cs.chooseNext()
	if cs.current.failedAt == 0 {
		return true
	}
	for _, other := range cs.endpoints {
		if cs.current.state() == ready && other.state() != ready { // all connected servers have failed, so add the others
			cs.dialAhead(other)
		}
	}
	// A lone endpoint may be a load balancer, which picks a member for each connection.
	hasNoLeader := err.Reason == reason.NotLeader || forwardingFailed
	if hasNoLeader && cs.loneTarget && cs.rebalances.allow(maxRebalancePause) {
		cs.discard(e)
	}
	return false
}

// noteSuccess ends a round of failures.
func (cs *connections) noteSuccess() {
	if cs.failures.Load() == 0 {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.failures.Store(0)
	cs.sawSilence, cs.rebalances, cs.current.dials = false, backoff{}, backoff{}
	for _, e := range cs.endpoints {
		e.failedAt = 0
	}
}

// afterRenewal improves the client's connections by one step, unless the servers are busy. That way
// thousands of holders reconnect only as fast as the servers can afford. It does not block.
func (cs *connections) afterRenewal(took time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, e := range cs.endpoints {
		e.patience = min(e.patience, patienceFactor*took)
	}
	cs.fastestRenewal = min(cs.fastestRenewal, took)
	current := cs.current.conn
	switch {
	case current == nil, took > 2*cs.fastestRenewal+busyMargin:
	case current.detour.Load() != nil:
		current.detour.Load().startSearch()
	case len(cs.endpoints) > maxStandbys && len(cs.standbys()) < maxStandbys: // fewer endpoints are not a cluster that can fail over
		cs.addStandby()
	}
}

// standbys returns the ready endpoints besides the current one. The caller must hold cs.mu.
func (cs *connections) standbys() []*endpoint {
	return slices.DeleteFunc(slices.Clone(cs.endpoints), func(e *endpoint) bool { return e == cs.current || e.state() != ready })
}

// addStandby connects to another member in advance. Otherwise all holders would need a handshake within one
// renewal interval after a failover. The caller must hold cs.mu.
func (cs *connections) addStandby() {
	for _, i := range rand.Perm(len(cs.endpoints)) {
		e := cs.endpoints[i]
		if state := e.state(); (state == idle || state == down) && time.Since(e.dials.last) >= standbyPause {
			cs.dialAhead(e)
			e.dials.last = time.Now()
			return
		}
	}
}

// dialAhead connects to an endpoint without making a call wait for it. The caller must hold cs.mu.
func (cs *connections) dialAhead(e *endpoint) {
	if conn, err := cs.connect(e); err == nil {
		cs.probe(conn)
	}
}
