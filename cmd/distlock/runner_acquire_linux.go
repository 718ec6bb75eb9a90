package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

// acquire waits for the lock, and says what it waits for. A signal ends the wait.
func (r *runner) acquire(interrupted context.Context, c *client.Client) (*client.Lock, error) {
	ctx, cancel := context.WithCancel(interrupted)
	defer cancel()
	var background sync.WaitGroup
	var signaled error
	background.Go(func() {
		signaled = r.awaitSignal(ctx)
		cancel()
	})
	asking := ctx
	if r.within > 0 {
		var stop context.CancelFunc
		asking, stop = context.WithTimeout(ctx, r.within)
		defer stop()
	}
	if !r.nonblock {
		background.Go(func() { r.sayWaiting(asking, c) })
	}
	var lock *client.Lock
	err := r.checkSelfDeadlock(asking, c)
	if err == nil {
		lock, err = c.AcquireAll(asking, r.names, append(r.opts, client.OnRenew(r.onRenew))...)
	}
	cancel()
	background.Wait()
	if cause := cmp.Or(signaled, interrupted.Err()); cause != nil {
		if err == nil { // granted in the race
			r.release(lock, 3*time.Second)
		}
		return nil, cause
	}
	if err = notAcquired(err); exitCode(err) == exitNotAcquired {
		if r.conflictCode == 0 && !isInteractive() {
			err = nil
		}
		return nil, &exitError{code: r.conflictCode, err: err}
	}
	return lock, err
}

// awaitSignal returns the exit for the first signal that ends a run, or nil when ctx ends.
func (r *runner) awaitSignal(ctx context.Context) error {
	for {
		select {
		case sig := <-r.signals:
			if !ignorable(sig) {
				return exitBySignal(sig.(syscall.Signal), context.Canceled)
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// heldVariable has the locks that a command runs under, those of all runs around
// it: a line for each, with its lease, its token and its quoted name.
const heldVariable = "DISTLOCK_HELD"

// checkSelfDeadlock refuses to wait for a lock that an enclosing run holds until this command
// ends.
func (r *runner) checkSelfDeadlock(ctx context.Context, c *client.Client) error {
	for held := range strings.Lines(os.Getenv(heldVariable)) {
		var lease, token uint64
		var name string
		if n, _ := fmt.Sscanf(held, "%d %d %q", &lease, &token, &name); n != 3 || !slices.Contains(r.names, name) {
			continue
		}
		k, err := c.Get(ctx, name)
		if err != nil {
			return nil // the acquisition reports it
		}
		if k.HolderCount > len(k.Holders) && !r.request.isShared() { // so many share it: this one may not be listed
			if check, err := c.CheckToken(ctx, name, fence.Token(token)); err == nil && check.Live {
				k.Holders = append(k.Holders, client.Holder{LeaseID: lease, Token: fence.Token(token), Shared: true})
			}
		}
		for _, h := range k.Holders { // a lock of this name in another cluster has other numbers
			if h.LeaseID == lease && uint64(h.Token) == token && !(h.Shared && r.request.isShared()) {
				return fmt.Errorf("this would wait for itself: lock %q is held by a 'distlock run' that this command runs in, with token %s", name, h.Token)
			}
		}
	}
	return nil
}

// quietWait is how long a run waits before it says what for.
const quietWait = 500 * time.Millisecond

// sayWaiting prints which lock and holder the run is waiting for, once, unless ctx ends first.
// With --replace it gives the recall one more round to show up.
func (r *runner) sayWaiting(ctx context.Context, c *client.Client) {
	for pause := quietWait; ; pause = min(2*pause, 10*time.Second) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if text, err := r.waitsFor(ctx, c, r.replace > 0 && pause == quietWait); err == nil && text != "" {
			say("waits for %s", text)
			return
		}
	}
}

// waitsFor describes the first lock that blocks the run; if asked, the first that was recalled.
func (r *runner) waitsFor(ctx context.Context, c *client.Client, asked bool) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, name := range r.names {
		k, err := c.Get(ctx, name)
		if errors.Is(err, client.ErrDenied) {
			return namesOf(r.names) + "; you may not see who holds it", nil
		}
		if err != nil {
			return "", err
		}
		if r.request.isShared() && len(k.Holders) > 0 && k.Holders[0].Shared && k.Limit != r.request.limit { // it is not in the queue
			return fmt.Sprintf("those who share lock %q with limit %s, and not %s", name, limitName(k.Limit), limitName(r.request.limit)), nil
		}
		// If nobody waits, this command does not either: it may be the holder, and the
		// answer was lost.
		if k.WaiterCount == 0 || len(k.Holders) == 0 && k.DelayRemaining == 0 && !k.Grace && k.WaiterCount < 2 {
			continue
		}
		if asked && !slices.ContainsFunc(k.Holders, func(h client.Holder) bool { return h.Recall != nil }) {
			continue
		}
		return fmt.Sprintf("lock %q, %s", name, obstacle(client.Obstacle{
			Name: name, Holders: k.Holders, HolderCount: k.HolderCount, DelayRemaining: k.DelayRemaining, Grace: k.Grace,
		})), nil
	}
	return "", nil
}

// limitName is a limit for people.
func limitName(n uint32) string {
	if n == 0 {
		return "none"
	}
	return strconv.FormatUint(uint64(n), 10)
}
