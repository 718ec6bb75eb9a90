package lease

import (
	"sync"
	"time"

	"github.com/jonboulle/clockwork"
)

// maxGap is how much of a freeze counts against the timers.
const maxGap = 500 * time.Millisecond

// uptime is the manager's monotonic clock. It can skip freezes: holders cannot renew at a frozen leader,
// which may still lead when it resumes. A clock that loses time only delays expiry, so that is safe.
type uptime struct {
	clock        clockwork.Clock
	start        time.Time
	skipsFreezes bool

	mu      sync.Mutex
	last    time.Duration // the previous reading of clock
	skipped time.Duration
}

// now returns the time since the manager was created, without the freezes. A freeze is a gap of more
// than maxGap between two calls.
func (u *uptime) now() time.Duration {
	if !u.skipsFreezes {
		return u.clock.Since(u.start)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	reading := u.clock.Since(u.start)
	u.skipped += max(reading-u.last-maxGap, 0)
	u.last = reading
	return reading - u.skipped
}

// nextReading returns when now must be called again, or an idle period would count as a freeze.
func (u *uptime) nextReading(now time.Duration) time.Duration {
	if !u.skipsFreezes {
		return never
	}
	const interval = maxGap / 2
	return now.Truncate(interval) + interval
}
