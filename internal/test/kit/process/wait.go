//go:build linux

package process

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

// WaitFor polls until condition is true. It has no timeout of its own.
func WaitFor(t testing.TB, ctx context.Context, condition func() bool) {
	t.Helper()
	for !condition() {
		select {
		case <-ctx.Done():
			t.Fatal("the condition was not met: ", ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// WaitLimit returns how long an exploration waits for an expected event. A plain `go test` has no
// limit, so that it cannot fail on a slow machine.
func WaitLimit() time.Duration {
	if explore.Long() {
		return 5 * time.Minute
	}
	return math.MaxInt64
}

// Await polls until done returns true or the test has failed.
func Await(t testing.TB, what string, done func() bool) {
	t.Helper()
	for began := time.Now(); !done(); time.Sleep(5 * time.Millisecond) {
		if t.Failed() {
			t.FailNow()
		}
		if time.Since(began) > WaitLimit() {
			t.Fatalf("timed out waiting for %s (since %v)", what, began.Format(time.TimeOnly))
		}
	}
}
