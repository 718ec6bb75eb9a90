//go:build linux || darwin

package run

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/cli/cmdline"
	"github.com/distlock/distlock/internal/cli/describe"
	"github.com/distlock/distlock/internal/cli/remote"
)

// A refusal usually means that another host runs the command. During the grace period after a restore, every host is
// refused. A run therefore treats that period like an outage: it waits within --timeout, and -E does not apply.

// gracePoll is the shortest pause between two requests. A grace period that has run out ends only with its log entry.
const gracePoll = 100 * time.Millisecond

// requestAfterGrace is requestLock, but repeats the request if a grace period ends well before ctx's deadline.
func (r *runner) requestAfterGrace(ctx context.Context, c *client.Client) (*client.Lock, error) {
	lock, err := r.requestLock(ctx, c)
	deadline, _ := ctx.Deadline() // a run without one is never refused
	spare := func() time.Duration { return time.Until(deadline) - remote.SearchTime }
	for isFirst := true; ; isFirst = false {
		grace, ok := graceObstacle(err)
		pause := max(grace.DelayRemaining, gracePoll)
		if !ok || pause > spare() {
			return lock, err
		}
		if isFirst {
			cmdline.Notify("waiting for lock %q, %s", grace.Name, describe.Grace(grace.DelayRemaining))
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, err
		}
		lock, err = r.requestLock(ctx, c, client.Wait(max(min(r.request.Wait, spare()), 0)))
	}
}

// graceObstacle returns the lock whose grace period has caused a refusal, if any.
func graceObstacle(err error) (client.Obstacle, bool) {
	if e, ok := errors.AsType[*client.Error](err); ok {
		for _, o := range e.Obstacles {
			if o.Grace {
				return o, true
			}
		}
	}
	return client.Obstacle{}, false
}

// graceError explains a refusal during a grace period, and says when to try again.
func graceError(o client.Obstacle) error {
	text := fmt.Sprintf("lock %q not acquired: %s", o.Name, describe.Grace(o.DelayRemaining))
	if o.MinHoldRemaining == 0 {
		return fmt.Errorf("%s%s; run the command again after the grace period", text, describe.Closures(o.Closures).Clauses())
	}
	closed := describe.Delay(o.MinHoldRemaining, o.MinHoldRemaining, o.Closures)
	return fmt.Errorf("%s; it is also %s; run the command again after both have ended", text, closed)
}
