package ctxerr

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
)

var (
	errRejected = errors.New("rejected")
	errLost     = errors.New("the lock was lost")
	errDriver   = errors.New("the connection was closed")
	results     = Results(func(err error) bool { return errors.Is(err, errRejected) })
)

// errorList is not comparable, so errors.Is never finds it.
type errorList []error

func (l errorList) Error() string   { return fmt.Sprint([]error(l)) }
func (l errorList) Unwrap() []error { return l }

func canceledBy(cause error) context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(cause)
	return ctx
}

func expiredBy(t *testing.T, cause error) (ctx context.Context) {
	synctest.Test(t, func(*testing.T) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(context.Background(), 0, cause)
		cancel()
	})
	return ctx
}

func TestMatches(t *testing.T) {
	canceled, expired := context.Canceled, context.DeadlineExceeded
	for what, c := range map[string]struct {
		err  error
		want []error
	}{
		"a live context":          {results.Err(t.Context()), nil},
		"an ordinary cause":       {results.Err(canceledBy(errLost)), []error{canceled, errLost}},
		"another rejection":       {results.Err(canceledBy(errRejected)), []error{canceled}},
		"another timeout":         {results.Err(canceledBy(expired)), []error{canceled}},
		"another I/O timeout":     {results.Err(canceledBy(os.ErrDeadlineExceeded)), []error{canceled}},
		"another cancellation":    {results.Err(expiredBy(t, canceled)), []error{expired}},
		"a late success":          {results.Filter(canceledBy(errLost), nil), nil},
		"its own rejection":       {results.Filter(t.Context(), errRejected), []error{errRejected}},
		"its own late rejection":  {results.Filter(canceledBy(errLost), errRejected), []error{canceled, errLost, errRejected}},
		"a driver's own error":    {results.Filter(canceledBy(errRejected), errDriver), []error{canceled, errDriver}},
		"a cause from the driver": {results.Filter(canceledBy(errRejected), fmt.Errorf("read: %w", errRejected)), []error{canceled}},
		"an incomparable cause":   {results.Filter(canceledBy(errorList{errRejected}), errorList{errRejected}), []error{canceled}},
	} {
		if (c.err == nil) != (c.want == nil) {
			t.Errorf("%s: got %v, want %v", what, c.err, c.want)
		}
		for _, target := range []error{canceled, expired, os.ErrDeadlineExceeded, errRejected, errLost, errDriver} {
			if got, want := errors.Is(c.err, target), IsAny(target, c.want...); got != want {
				t.Errorf("%s: errors.Is(%q, %q) = %v, want %v", what, c.err, target, got, want)
			}
		}
	}
}

// TestPlainErrorsAreNotWrapped checks that callers can still compare with == if the context has no cause.
func TestPlainErrorsAreNotWrapped(t *testing.T) {
	for _, ctx := range []context.Context{canceledBy(nil), expiredBy(t, nil)} {
		if own, filtered := results.Err(ctx), results.Filter(ctx, ctx.Err()); own != ctx.Err() || filtered != ctx.Err() {
			t.Errorf("Err = %#v and Filter = %#v, want %#v", own, filtered, ctx.Err())
		}
	}
}

func TestTimeout(t *testing.T) {
	if err := results.Err(expiredBy(t, errLost)); !os.IsTimeout(err) {
		t.Errorf("%q is not a timeout", err)
	}
	if err := results.Err(canceledBy(errLost)); os.IsTimeout(err) {
		t.Errorf("%q is a timeout", err)
	}
}
