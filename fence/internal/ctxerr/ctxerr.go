// Package ctxerr builds the error of a guard's call whose context is done.
//
// A context's cause is the caller's value. In an errgroup it is another call's error, such as a
// *fence.StaleError, and must not pass for the result of this call. Each guard therefore declares
// its [Results], and passes the errors of its driver through [Results.Filter] before it looks at them.
package ctxerr

import (
	"context"
	"errors"
	"slices"
)

// Results reports whether a caller could take err for a result of the guard, such as a rejected pass.
type Results func(err error) bool

// Err returns nil until ctx is done. After that, its error matches ctx.Err(), and also the
// context's cause unless that would pass for the call's own result.
func (r Results) Err(ctx context.Context) error {
	done := ctx.Err()
	if done == nil {
		return nil
	}
	cause := context.Cause(ctx)
	if r.misleads(cause, done) {
		return done
	}
	return join(done, done, cause)
}

// Filter converts the error of a driver, which may have returned the context's cause as its own.
// It returns err unchanged until ctx is done. After that, the result matches all that Err matches,
// and also err, unless err may be a misleading cause. It returns nil only for nil.
func (r Results) Filter(ctx context.Context, err error) error {
	done := ctx.Err()
	if err == nil || done == nil {
		return err
	}
	cause := context.Cause(ctx)
	switch {
	case !r.misleads(cause, done):
		return join(done, join(done, err, done), cause)
	case r.misleads(err, done): // errors.Is cannot find the cause in err if its type is not comparable
		return done
	}
	return join(done, err, done)
}

// misleads reports whether err claims anything about a call other than that it ended with done.
func (r Results) misleads(err, done error) bool {
	if r(err) {
		return true
	}
	if done == context.DeadlineExceeded {
		return errors.Is(err, context.Canceled)
	}
	var timeout interface{ Timeout() bool }
	timedOut := errors.As(err, &timeout) && timeout.Timeout()
	return timedOut || errors.Is(err, context.DeadlineExceeded)
}

// IsAny reports whether err matches one of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// join returns an error that matches both a and b, without a wrapper if one of them already does.
func join(done, a, b error) error {
	switch {
	case errors.Is(a, b):
		return a
	case errors.Is(b, a):
		return b
	}
	return &joined{a, b, done == context.DeadlineExceeded}
}

type joined struct {
	a, b    error
	timeout bool
}

func (e *joined) Error() string   { return e.a.Error() + ": " + e.b.Error() }
func (e *joined) Unwrap() []error { return []error{e.a, e.b} }

// Timeout is for url.Error and os.IsTimeout, which do not unwrap.
func (e *joined) Timeout() bool { return e.timeout }
