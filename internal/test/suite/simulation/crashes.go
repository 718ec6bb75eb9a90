package simulation

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// startCrashingWaiters adds clients that share one lock, and often die while they wait for it. Their wait
// limits and TTLs are near lease.ClaimTimeout, so that each of the three can end an unclaimed grant.
func (w *World) startCrashingWaiters() {
	for id := 80; id < 83; id++ {
		c := newClient(w, id, 1)
		w.clients = append(w.clients, c)
		go c.runCrashing()
	}
}

func (c *client) runCrashing() {
	defer close(c.done)
	for !c.closing() && c.sleep(time.Duration(c.rng.IntN(300))*time.Millisecond) {
		w := &acquisition{names: []string{"hot"}, mode: machine.Exclusive, flaky: true}
		w.ttl = time.Duration(100+c.rng.IntN(400)) * time.Millisecond
		w.wait = time.Duration(50+c.rng.IntN(500)) * time.Millisecond
		w.polls = c.rng.IntN(2) == 0
		if _, g, _, ok := c.acquireOrResume(w); ok {
			c.sleep(time.Duration(c.rng.IntN(400)) * time.Millisecond)
			c.release(0, "hot", uint64(g.Token))
		}
	}
}

// beginCall returns the function that records the end of an acquire call. It records only the leader's calls.
func (c *client) beginCall(m *lease.Manager, w *acquisition, wait time.Duration) func(error) {
	leader := c.w.cluster.leader
	if leader == nil || leader.manager != m {
		return func(error) {}
	}
	e := invariants.Event{Kind: invariants.Served, Request: w.request, Sent: c.w.time(), Wait: wait, Forever: wait == lease.WaitForever}
	e.Replacing = w.replace != nil // also if it only queues, because the holder has replaced its owner
	return func(err error) {
		if errors.Is(err, lease.ErrDetached) || errors.Is(err, context.Canceled) {
			e.Cause = invariants.Disconnected
		}
		c.w.record(e)
	}
}
