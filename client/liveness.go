package client

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

const (
	// pulseWithin is how long a server that owes an answer may take to give a
	// sign of life, unless a lease is short,
	pulseWithin = time.Second
	// and pulseEvery is how often the client asks for one.
	pulseEvery = 500 * time.Millisecond
)

// pulse leaves a server that has stopped without closing its connections, or
// whose packets are lost on the way: a wait for a lock has no bound that would
// show this. It closes the connection and makes a new one, to the next endpoint
// if there is one. A waiter loses nothing: its place is kept. It ends with
// Close.
func (c *Client) pulse() {
	defer c.group.Done()
	timer := time.NewTimer(pulseEvery) // pace of the network, not of a lease
	defer timer.Stop()
	var far distance
	for {
		select {
		case <-timer.C:
		case <-c.ctx.Done():
			return
		}
		within := max(c.pulseWithin(), far.within)
		if c.waiting.Load() > 0 {
			began := time.Now()
			silent, err := c.checkServer(within)
			if silent || err == nil {
				far.learn(silent, time.Since(began), c.endpointCount())
			}
		}
		timer.Reset(min(pulseEvery, within/2))
	}
}

// distance is how far away servers are, in time. A slow server must not count
// as a silent one: each of its connections would be closed before it could be
// of use.
type distance struct {
	within   time.Duration // that an answer may take at least
	silences int           // in a row
}

// learn takes the result of a pulse. Once every endpoint has been silent in a
// row, each gets twice the time.
func (d *distance) learn(silent bool, took time.Duration, endpoints int) {
	if !silent {
		d.silences = 0
	} else if d.silences++; d.silences%endpoints != 0 {
		return
	}
	d.within = min(2*took, farthest)
}

// farthest bounds how long the client waits for a server.
const farthest = 10 * time.Second

func (c *Client) endpointCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.endpoints)
}

var errNotConnected = errors.New("not connected")

// pulseWithin leaves time to renew the shortest lease over another connection. It
// has a lower bound, so that a busy server is not taken for a silent one.
func (c *Client) pulseWithin() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(min(pulseWithin, c.shortest/8), pulseWithin/4)
}

// checkServer asks the current server for a sign of life, and leaves it if
// there is none.
func (c *Client) checkServer(within time.Duration) (silent bool, err error) {
	c.mu.Lock()
	at, conn := c.current, c.conns[c.current]
	endpoint := c.endpoints[at]
	c.mu.Unlock()
	if conn == nil {
		return false, errNotConnected
	}
	ctx, cancel := context.WithTimeout(c.ctx, within)
	_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	silent = err != nil && ctx.Err() != nil && c.ctx.Err() == nil
	cancel()
	if err == nil {
		c.lives()
	}
	if !silent {
		return false, err // an error that comes at once also reaches the calls
	}
	c.logger.Debug("no sign of life", zap.String("endpoint", endpoint), zap.Error(err))
	c.leave(conn)
	c.next(at, "")
	return true, err
}

// lives notes a server's sign of life.
func (c *Client) lives() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alive = time.Now()
}

// served reports whether an attempt that began then, and has failed with e, waited for a lock
// until now, with a server.
func (c *Client) served(began time.Time, e *Error) bool {
	if e.Reason == "NOT_LEADER" { // a member may look for a leader for seconds before it says so
		return time.Since(began) > 10*quietly
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return e.Code != codes.DeadlineExceeded && c.alive.After(began) && time.Since(c.alive) < quietly
}
