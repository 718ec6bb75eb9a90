//go:build !linux && !darwin

package client

import (
	"time"

	"github.com/jonboulle/clockwork"
)

// boottime returns Go's monotonic clock. On Windows it includes time spent suspended.
func boottime() (now func() time.Duration) {
	clock := clockwork.NewRealClock()
	start := clock.Now()
	return func() time.Duration { return clock.Since(start) }
}
