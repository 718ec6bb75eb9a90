package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime/debug"
	"time"

	"github.com/distlock/distlock/internal/division"
)

const (
	firstRestartPause = time.Second
	lastRestartPause  = 30 * time.Second
	failingAfter      = 3 // failures in a row
	// A call that lasts twice as long as the previous failed one, within these limits, ends a series of failures.
	minRecovery, maxRecovery = 30 * time.Second, 5 * time.Minute
	// A worker that leaves this soon after a failure is assumed to leave because of it.
	fatalFailureAge = 2 * time.Second
)

// workUntilStopped calls the function again whenever it returns early. A failing item keeps its worker,
// because it would otherwise travel through the whole group.
func (cl *claim) workUntilStopped(l *Lock) {
	w := cl.w
	failures, recovery := 0, minRecovery
	for pause := firstRestartPause; cl.ctx.Err() == nil; pause = min(2*pause, lastRestartPause) {
		began := w.client.clock.Now()
		err := cl.call(l, recovery)
		took := w.client.clock.Since(began)
		isCancellation := cl.ctx.Err() != nil && (errors.Is(err, cl.ctx.Err()) || errors.Is(err, context.Cause(cl.ctx)))
		if err == nil || isCancellation {
			failures, pause = 0, firstRestartPause
			cl.publishFailure(l, nil)
			w.pause(cl.ctx, pause)
			continue
		}
		cl.recordFailure(err)
		w.report(cl.item, err)
		if took >= recovery {
			failures = 0
		}
		if took > lastRestartPause {
			pause = firstRestartPause
		}
		failures, recovery = failures+1, min(max(2*took, minRecovery), maxRecovery)
		if failures == failingAfter {
			cl.publishFailure(l, new(errorType(err)))
		}
		w.pause(cl.ctx, jitter(pause))
	}
}

// recordFailure saves an error for setLeaveOutcome, unless the request to stop may have caused it.
func (cl *claim) recordFailure(err error) {
	if cl.ctx.Err() != nil {
		return
	}
	w := cl.w
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastFailure, w.failedAt = errorType(err), w.client.clock.Now()
}

// setLeaveOutcome makes the release of the membership lock report a recent failure, so that the server can distinguish a crash from a deploy.
func (w *worker) setLeaveOutcome(membership *Lock) {
	w.mu.Lock()
	failure, failedAt := w.lastFailure, w.failedAt
	w.mu.Unlock()
	if failure != "" && w.client.clock.Since(failedAt) < fatalFailureAge {
		membership.SetOutcome(Outcome{Detail: failure})
	}
}

// call calls the function once, and turns a panic into an error. The item is no longer failing once the call has lasted for recovery.
func (cl *claim) call(l *Lock, recovery time.Duration) (err error) {
	ctx, cancel := context.WithCancel(cl.ctx) // stops goroutines that the function leaves behind
	defer cancel()
	if cl.failure.Load() != nil {
		cl.w.tasks.Go(func() {
			if cl.w.pause(ctx, recovery) {
				cl.publishFailure(l, nil)
			}
		})
	}
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("%w: %v\n%s", errPanic, value, debug.Stack())
		}
	}()
	return cl.w.work(ctx, cl.item, l)
}

// publishFailure records an error type in the hold's metadata, or removes it. It does so in the background, so that an outage delays no call.
func (cl *claim) publishFailure(l *Lock, failure *string) {
	if cl.failure.Swap(failure) == failure {
		return
	}
	withLatest := func(metadata map[string]string) map[string]string {
		if latest := cl.failure.Load(); latest != nil {
			return withReport(withEntry(metadata, division.FailingKey, *latest), metadata[progressKey])
		}
		metadata = maps.Clone(metadata)
		delete(metadata, division.FailingKey)
		return metadata
	}
	cl.w.tasks.Go(func() {
		for cl.ctx.Err() == nil {
			if err := l.updateMetadata(cl.ctx, withLatest); err == nil || isPermanent(err) {
				return
			}
			cl.w.pause(cl.ctx, jitter(cl.w.refresh))
		}
	})
}
