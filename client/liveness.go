package client

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	minSilence, maxSilence = 250 * time.Millisecond, time.Second
	// A slow server may be silent for patienceFactor times its last response time, up to maxPatience.
	patienceFactor           = 3
	maxPatience              = 10 * time.Second
	maxLateTicks, lateMargin = 4, 50 * time.Millisecond // see awaitTick
)

// silenceTimeout is how long a server may be silent while a call waits. distlock run stops its command a quarter
// of the TTL after a renewal was due, so an eighth leaves time for another server.
func (cs *connections) silenceTimeout() time.Duration {
	ttl := cmp.Or(time.Duration(cs.shortestTTL.Load()), time.Hour)
	return min(max(ttl/8, minSilence), maxSilence)
}

// watchLiveness makes calls leave a silent server, until Close. A server may stop without closing its
// connections, or its packets may get lost, and a wait for a lock has no timeout that would reveal this.
func (cs *connections) watchLiveness() {
	for cs.ctx.Err() == nil {
		if cs.inFlight.Load() == 0 { // an idle client does not wake up
			select {
			case <-cs.busy:
			case <-cs.ctx.Done():
			}
		}
		cs.watchConnection(cs.silenceTimeout() / 4)
	}
}

// beginCall counts a call in inFlight.
func (cs *connections) beginCall() {
	if cs.inFlight.Add(1) == 1 {
		signal(cs.busy)
	}
}

// watchConnection returns when the current connection makes progress or has been left.
func (cs *connections) watchConnection(tick time.Duration) {
	conn, _ := cs.snapshot()
	if conn == nil {
		sleep(cs.ctx, tick/4)
		return
	}
	received, connected := conn.received.Load(), conn.isConnected()
	for quiet := tick; cs.awaitTick(tick); quiet += tick {
		progressed := conn.received.Load() != received || conn.isConnected() != connected
		if progressed || cs.inFlight.Load() == 0 || !cs.handleSilence(conn, received, quiet, tick) {
			return
		}
	}
}

// awaitTick sleeps for a tick, and again while it wakes up late, up to maxLateTicks times. In a process that is paused
// or short of CPU, the response may have arrived and be waiting for its turn. It returns false after Close.
func (cs *connections) awaitTick(tick time.Duration) bool {
	for range maxLateTicks {
		began := time.Now()
		sleep(cs.ctx, tick)
		runtime.Gosched() // Go runs timers ahead of the goroutines that read the network
		if time.Since(began) < tick+lateMargin {
			break
		}
	}
	return cs.ctx.Err() == nil
}

// handleSilence takes the step that is due after a time without a response. It returns false
// once the connection is no longer the current one.
func (cs *connections) handleSilence(conn *connection, received uint64, quiet, tick time.Duration) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	e, timeout := conn.endpoint, 4*tick
	switch {
	case cs.current.conn != conn:
		return false
	case conn.isConnected():
		timeout = max(timeout, e.patience)
	case cs.sawSilence: // much of the lease is used up, and the dial continues in the background
		timeout /= 2
	}
	if quiet >= timeout/2 {
		cs.probe(conn)
	}
	switch {
	case quiet >= timeout:
		cs.logLater(zap.DebugLevel, "liveness probe timed out", zap.String("endpoint", e.target))
		cs.sawSilence = cs.sawSilence || conn.isConnected()
		conn.markSilent(received)
		conn.interrupt(&Error{Code: codes.Unavailable, Message: e.describeSilence(), rerouted: true})
		cs.markFailed(e)
		cs.chooseNext()
		return false
	case quiet+tick >= timeout: // whatever has silenced this connection may have silenced the standbys too
		for _, standby := range cs.standbys() {
			standby.conn.markSilent(standby.conn.received.Load())
			cs.probe(standby.conn)
		}
	}
	return true
}

// probe sends a health check, unless one is pending. It waits beyond the silence timeout, to learn how slow the
// server is, and closes a connection that stays silent. The caller must hold cs.mu.
func (cs *connections) probe(conn *connection) {
	if !conn.probedAt.IsZero() || cs.ctx.Err() != nil {
		return
	}
	conn.probedAt = time.Now()
	received := conn.received.Load()
	cs.group.Go(func() {
		ctx, cancel := context.WithTimeout(cs.ctx, maxPatience)
		defer cancel()
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		cs.mu.Lock()
		defer cs.mu.Unlock()
		e, took := conn.endpoint, time.Since(conn.probedAt)
		conn.probedAt = time.Time{}
		switch {
		case e.conn != conn:
		case err == nil || (took < maxPatience && conn.isConnected()): // a proxy may reject health checks
			conn.received.Add(1)
			e.patience, e.dials = min(patienceFactor*took, maxPatience), backoff{}
		case conn.GetState() != connectivity.TransientFailure && conn.received.Load() == received:
			cs.discard(e)
		}
	})
}

// mayRedialSilent reports whether to replace an endpoint's silent connection. After a restart, thousands of clients
// may be queued for a handshake, and dialing again would slow down all of them. But once a server has gone silent,
// a load balancer may have led the handshake to it too. The caller must hold cs.mu.
func (cs *connections) mayRedialSilent(e *endpoint) bool {
	timeout := max(cs.silenceTimeout(), e.patience)
	wait := timeout / 2
	if !cs.sawSilence {
		wait = max(wait, time.Duration(cs.shortestTTL.Load())/4)
	} else if e.conn.received.Load() > 0 {
		wait = 0
	}
	if time.Since(e.conn.probedAt) < wait {
		return false
	}
	e.patience = min(2*timeout, maxPatience) // it may only be slow
	return true
}
