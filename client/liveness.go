package client

import (
	"context"
	"errors"
	"runtime"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/distlock/distlock/proto/reason"
)

const (
	probeInterval   = 250 * time.Millisecond
	probeTimeout    = time.Second // unless a lease is short or the servers are far away
	maxProbeTimeout = 10 * time.Second
)

// watchLiveness probes the current server while calls are in flight, until Close. A
// server may stop without closing its connections, or its packets may get lost, and a
// wait for a lock has no timeout that would reveal this. The client leaves a silent
// server for the next endpoint. Waiters keep their queue positions.
func (cs *connections) watchLiveness() {
	var silent []probe // since the last one that got a response
	for cs.awaitSlowCall() {
		cs.mu.Lock()
		conn, endpoints := cs.conns[cs.current], len(cs.endpoints)
		cs.mu.Unlock()
		if conn == nil {
			continue
		}
		p := probe{conn, time.Now(), conn.received.Load()}
		if cs.responds(p) {
			silent = nil
			continue
		}
		cs.logLater(zap.DebugLevel, "liveness probe timed out", zap.String("endpoint", conn.endpoint))
		// Only closing the connection makes a waiting call move. Renewals are repeated anyway, so
		// without such a call the connection stays open, in case the server is merely slow.
		if cs.callerWaits() {
			cs.drop(conn)
		}
		conn.silent.Store(true)
		cs.sawSilence.Store(true)
		silent = append(silent, p)
		if len(silent) >= endpoints { // only a new connection or more time can help
			cs.slowProbe.Store(int64(time.Since(p.began)))
			for _, p := range silent {
				cs.dropIfSilent(p)
			}
			silent = nil
		}
		cs.failOver(conn, "")
	}
}

// awaitSlowCall returns true once a call is in flight at the end of a pause, and false if the client is
// closed first. An idle client does not wake up.
func (cs *connections) awaitSlowCall() bool {
	for {
		if cs.inFlight.Load() == 0 {
			select {
			case <-cs.busy:
			case <-cs.ctx.Done():
				return false
			}
		}
		if !sleep(cs.ctx, min(probeInterval, cs.silenceTimeout()/2)) {
			return false
		}
		select { // discard the signal of calls that began during the pause
		case <-cs.busy:
		default:
		}
		if cs.inFlight.Load() > 0 {
			return true
		}
	}
}

// beginCall counts a call in inFlight.
func (cs *connections) beginCall() {
	if cs.inFlight.Add(1) == 1 {
		signal(cs.busy)
	}
}

// callerWaits reports whether a call other than a renewal is in flight.
func (cs *connections) callerWaits() bool { return cs.inFlight.Load() > cs.renewals.Load() }

// probe is one health check of a connection.
type probe struct {
	conn     *connection
	began    time.Time
	received uint64 // the connection's count at that time
}

// isSilent reports whether nothing has arrived on the connection since the probe began.
func (p probe) isSilent() bool { return p.conn.received.Load() == p.received }

func (cs *connections) dropIfSilent(p probe) {
	if p.isSilent() {
		cs.drop(p.conn)
	}
}

// silenceTimeout is how long a server may be silent. It leaves time to renew the shortest lease over
// another connection. A slow server must not be mistaken for a silent one, so it is at least twice the
// time of the last probe that succeeded, or that timed out after every other endpoint had.
func (cs *connections) silenceTimeout() time.Duration {
	forLeases := min(time.Duration(cs.shortestTTL.Load())/8, probeTimeout)
	forSlowServers := min(2*time.Duration(cs.slowProbe.Load()), maxProbeTimeout)
	return max(forLeases, forSlowServers, probeTimeout/4)
}

// responds probes a server, and reports whether it sends anything in time. An immediate error counts,
// because the calls see it themselves.
func (cs *connections) responds(p probe) bool {
	left := cs.silenceTimeout()
	if !cs.callerWaits() { // the response to a renewal will do, and spares a busy server the probe
		left /= 2
		// The second wait is computed after the first, by when a dial has had time to finish.
		if cs.endsSilence(p, left) || cs.endsSilence(p, p.conn.extraSilence()) {
			return true
		}
	}
	done := make(chan struct{})
	cs.group.Go(func() { // watchLiveness is in the group already
		defer close(done)
		cs.sendProbe(p)
	})
	return !awaitSilence(done, left) || !p.isSilent()
}

// endsSilence waits for d, and reports whether the server has sent anything or no call needs it any more.
func (cs *connections) endsSilence(p probe, d time.Duration) bool {
	awaitSilence(cs.ctx.Done(), d)
	return !p.isSilent() || cs.inFlight.Load() == 0
}

// awaitSilence waits for d, and returns false if done is closed first. A timer that fires late shows that
// this process is paused or short of CPU. A response may then be waiting here, so that time does not count.
func awaitSilence(done <-chan struct{}, d time.Duration) bool {
	const step, maxDelay = probeTimeout / 4, probeTimeout / 20
	for d > 0 {
		wait, began := min(d, step), time.Now()
		select {
		case <-done:
			return false
		case <-time.After(wait):
		}
		if time.Since(began) > wait+maxDelay {
			continue
		}
		// Go runs timers ahead of goroutines that wait for the network. Yielding reveals how far those are behind.
		runtime.Gosched()
		if time.Since(began) > wait+maxDelay {
			wait = max(wait/4, time.Millisecond)
		}
		d -= wait
	}
	return true
}

// sendProbe waits for the response beyond any silence timeout, to learn how slow the server is.
func (cs *connections) sendProbe(p probe) {
	ctx, cancel := context.WithTimeout(cs.ctx, maxProbeTimeout+probeTimeout)
	defer cancel()
	_, err := healthpb.NewHealthClient(p.conn).Check(ctx, &healthpb.HealthCheckRequest{})
	switch {
	case err == nil:
		cs.slowProbe.Store(int64(time.Since(p.began)))
		cs.markAlive()
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		cs.dropIfSilent(p)
	}
}

func (cs *connections) markAlive() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.lastAlive = time.Now()
}

// wasQueued reports whether an attempt that just failed with e spent its time queued for a
// lock on a live server, as opposed to waiting for a server.
func (cs *connections) wasQueued(began time.Time, e *Error) bool {
	if e.Reason == reason.NotLeader { // a member may look for a leader for several seconds before it returns this
		return time.Since(began) > 10*warnAfter
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return e.Code != codes.DeadlineExceeded && cs.lastAlive.After(began) && time.Since(cs.lastAlive) < warnAfter
}
