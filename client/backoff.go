package client

import (
	"math/rand/v2"
	"time"
)

// jitter returns a random duration from half of d up to d, so that clients do not act in step.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }

// pauseAfter returns how long to wait after failing for the given time. The pause stays a fraction of
// that time, so a client notices the end of an election quickly, and is quiet during an outage.
func pauseAfter(failing, limit time.Duration) time.Duration {
	return jitter(min(max(failing*2/3, 20*time.Millisecond), limit))
}

// backoff spaces out tries that many calls may ask for. Its zero value allows one at once.
type backoff struct{ first, last time.Time }

// allow reports whether a try is due, and if so records it. Its pauses are half as long as
// those of a call, so that a single call never waits for both.
func (b *backoff) allow(limit time.Duration) bool {
	if b.first.IsZero() {
		b.first = time.Now()
	} else if time.Since(b.last) < pauseAfter(b.last.Sub(b.first), 2*limit)/2 {
		return false
	}
	b.last = time.Now()
	return true
}
