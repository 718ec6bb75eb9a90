package client

import (
	"context"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/distlock/distlock/proto/reason"
)

const (
	probeInterval   = 500 * time.Millisecond
	probeTimeout    = time.Second // unless a lease is short or the servers are far away
	maxProbeTimeout = 10 * time.Second
)

// watchLiveness probes the current server while calls are in flight, until Close. A
// server may stop without closing its connections, or its packets may get lost, and a
// wait for a lock has no timeout that would reveal this. A silent server's connection
// is dropped and the next endpoint is used. Waiters keep their queue positions.
func (cs *connections) watchLiveness() {
	// A slow server must not be mistaken for a silent one, or every connection to it would
	// be dropped before it is of any use. After a probe succeeds, or every endpoint has timed
	// out in a row, the next probe therefore gets at least twice the time that the last took.
	var atLeast time.Duration
	silences := 0
	for interval := probeInterval; sleep(cs.ctx, interval); {
		// The timeout leaves time to renew the shortest lease over another connection.
		// Its lower bound keeps a busy server from counting as silent.
		timeout := max(min(probeTimeout, time.Duration(cs.shortestTTL.Load())/8), probeTimeout/4, atLeast)
		interval = min(probeInterval, timeout/2)
		cs.mu.Lock()
		conn, endpoints := cs.conns[cs.current], len(cs.endpoints)
		cs.mu.Unlock()
		if conn == nil || cs.inFlight.Load() == 0 {
			continue
		}
		began := time.Now()
		switch silent, err := cs.probe(conn, timeout); {
		case silent:
			cs.logger.Debug("liveness probe timed out", zap.String("endpoint", conn.endpoint), zap.Error(err))
			cs.drop(conn)
			cs.failOver(conn, "")
			if silences++; silences%endpoints != 0 {
				continue
			}
		case err != nil: // the calls see an immediate error themselves
			continue
		default:
			cs.markAlive()
			silences = 0
		}
		atLeast = min(2*time.Since(began), maxProbeTimeout)
	}
}

// probe sends a health check. silent reports that it timed out.
func (cs *connections) probe(conn *connection, timeout time.Duration) (silent bool, err error) {
	ctx, cancel := context.WithTimeout(cs.ctx, timeout)
	defer cancel()
	_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	return err != nil && ctx.Err() != nil && cs.ctx.Err() == nil, err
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
