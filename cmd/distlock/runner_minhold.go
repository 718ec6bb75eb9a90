//go:build linux || darwin

package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/cmd/distlock/internal/cmdline"
	"github.com/distlock/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock/internal/featurelevel"
)

// With --hold-at-least, a run asks the server for a minimum hold time, and also stays alive for
// that long. Scripts may rely on the exit time, and it is the only protection if the server cannot
// enforce the time.

// minHoldSlack lets the server's timer fire first, so that the lock is free when the run exits.
const minHoldSlack = 20 * time.Millisecond

// probeMinHold reports whether to request a minimum hold time. Without it, a request to an older
// cluster would spend the whole timeout waiting for the level to rise. If the level is unknown, it
// reports true and leaves errors to the acquisition, unless that would double a limited wait.
func (r *runner) probeMinHold(ctx context.Context, c *client.Client) (bool, error) {
	if r.holdAtLeast == 0 || r.request.isShared() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.acquireTimeout, r.timeout))
	defer cancel()
	for {
		s, err := c.Admin().Status(ctx)
		switch {
		case r.acquireTimeout > 0 && errors.Is(err, client.ErrUnavailable):
			return false, err
		case err != nil, s.Level >= featurelevel.MinHolds:
			return true, nil
		case s.Leader != "": // a member without a leader may not have applied its log yet
			return false, nil
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return true, nil
		}
	}
}

// requestLock acquires the lock, with a minimum hold time if the server accepts it.
func (r *runner) requestLock(ctx context.Context, c *client.Client) (*client.Lock, error) {
	opts := append(r.opts, client.OnRenew(r.onRenew))
	if r.hasMinHold {
		lock, err := r.request.acquireWithStatus(ctx, c, r.names, append(opts, client.AtLeast(r.holdAtLeast)), true)
		if !isMinHoldRefused(err) {
			return lock, err
		}
		if e, ok := errors.AsType[*client.Error](err); ok && e.Field == "hold_at_least" {
			cmdline.Notify("the server refused --hold-at-least, so the job may run again as soon as this run ends: %s; shorten it, or raise that limit",
				output.Printable(e.Message))
		}
		r.hasMinHold = false
	}
	return r.request.acquireWithStatus(ctx, c, r.names, opts, true)
}

// isMinHoldRefused reports whether the server is too old for a minimum hold time, or allows only a
// shorter one.
func isMinHoldRefused(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	isTooLong := ok && e.Field == "hold_at_least"
	return isTooLong || errors.Is(err, client.ErrLevelTooLow)
}

// releaseUnused releases the lock of a command that never started, so that another host can run it.
func (r *runner) releaseUnused(lock *client.Lock) error {
	r.settled = true
	ctx, cancel := context.WithTimeout(context.Background(), min(r.timeout, 3*time.Second))
	defer cancel()
	lock.SetOutcome(client.Outcome{Detail: "not started"})
	return lock.ReleaseUnused(ctx)
}
