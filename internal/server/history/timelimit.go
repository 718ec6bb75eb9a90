package history

import (
	"context"
	"time"

	"github.com/jonboulle/clockwork"
)

const (
	// attemptTime is when clients give up on a call and start it again.
	attemptTime = 5 * time.Second
	// maxPageTime and maxBatchTime limit the reading for a page and for a Scanner's batch.
	maxPageTime, maxBatchTime = time.Second, 250 * time.Millisecond
	// stepsPerCheck saves clock readings. It is also the least that a read advances, however slow it is.
	stepsPerCheck = 16
)

// timeLimit limits a read by time. A count would not do, because any step can wait for the disk.
type timeLimit struct {
	clock     clockwork.Clock
	began     time.Time
	limit     time.Duration
	steps     int
	isReached bool
}

func newTimeLimit(clock clockwork.Clock, limit time.Duration) *timeLimit {
	return &timeLimit{clock: clock, began: clock.Now(), limit: limit}
}

// pageTime returns the limit for a page whose call has already waited. It leaves half of the caller's time for the response.
func pageTime(ctx context.Context, waited time.Duration) time.Duration {
	left := attemptTime - waited
	if deadline, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(deadline))
	}
	return min(maxPageTime, left/2)
}

// step counts one step, and reports whether the time is up.
func (l *timeLimit) step() bool {
	l.steps++
	if !l.isReached && l.steps%stepsPerCheck == 0 {
		l.isReached = l.clock.Since(l.began) >= l.limit
	}
	return l.isReached
}
