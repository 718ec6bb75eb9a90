package client

import (
	"context"
	"runtime"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

const maxLateTicks, lateMargin = 4, 50 * time.Millisecond // see awaitTick

// circumstances requires cs.mu.
func (cs *connections) circumstances(isConnected bool) circumstances {
	return circumstances{shortestTTL: time.Duration(cs.shortestTTL.Load()), sawSilence: cs.sawSilence, isConnected: isConnected, isLone: cs.loneTarget}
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
		cs.watchConnection(tickInterval(time.Duration(cs.shortestTTL.Load())))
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
	conn.endpoint.silence.restart() // only this goroutine counts ticks
	for cs.awaitTick(tick) {
		progressed := conn.received.Load() != received || conn.isConnected() != connected
		if progressed || cs.inFlight.Load() == 0 || !cs.handleSilence(conn, received) {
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

// handleSilence takes the step that is due after a tick without a response. It returns false
// once the connection is no longer the current one.
func (cs *connections) handleSilence(conn *connection, received uint64) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.current.conn != conn {
		return false
	}
	e := conn.endpoint
	step := e.silence.tick(cs.circumstances(conn.isConnected()))
	if step != stepWait {
		cs.probe(conn)
	}
	switch step {
	case stepProbeAll:
		for _, standby := range cs.standbys() {
			standby.conn.markSilent(standby.conn.received.Load())
			cs.probe(standby.conn)
		}
	case stepSwitch:
		cs.logLater(zap.DebugLevel, "liveness probe timed out", zap.String("endpoint", e.target))
		cs.sawSilence = cs.sawSilence || conn.isConnected()
		conn.markSilent(received)
		conn.interrupt(&Error{Code: codes.Unavailable, Message: e.describeSilence(), rerouted: true})
		cs.markFailed(e)
		cs.dialAhead(cs.chooseNext()...)
	}
	return step != stepSwitch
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
		ctx, cancel := context.WithTimeout(cs.ctx, maxAdaptiveTimeout)
		defer cancel()
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		cs.mu.Lock()
		defer cs.mu.Unlock()
		e, took := conn.endpoint, time.Since(conn.probedAt)
		conn.probedAt = time.Time{}
		switch {
		case e.conn != conn:
		case err == nil || (took < maxAdaptiveTimeout && conn.isConnected()): // a proxy may reject health checks
			conn.received.Add(1)
			e.silence.checked(took)
			e.dials = dialLimit{}
		case conn.GetState() != connectivity.TransientFailure && conn.received.Load() == received:
			cs.discard(e)
		}
	})
}
