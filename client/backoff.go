package client

import (
	"math/rand/v2"
	"time"
)

// conformance/rules/pauses.txt specifies the pauses in this file.
const (
	minRoundPause, maxRoundPause = 20 * time.Millisecond, time.Second
	minDialPause, maxDialPause   = 50 * time.Millisecond, 500 * time.Millisecond
	maxRenewalPause              = 2 * time.Second
	maxRebalancePause            = 5 * time.Second // to get another member from a load balancer
	outageGap                    = 2 * time.Second // if no call needs a dial for this long, the next one begins a new outage
)

// jitter returns a random duration from half of d up to d, so that clients do not act in step.
func jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }

// roundPause returns how long a call waits after failing for the given time, before jitter. The pause stays a
// fraction of that time, so a client notices the end of an election quickly, and is quiet during an outage.
func roundPause(failing time.Duration) time.Duration {
	return min(max(failing*2/3, minRoundPause), maxRoundPause)
}

// renewalPause returns the pause after a failed renewal, before jitter. It is longer while much time is left
// until the lease's deadline, which leaves the servers to the leases that are more urgent.
func renewalPause(ttl, left time.Duration) time.Duration {
	return max(min((left-ttl/3)/4, maxRenewalPause), retryAfter(ttl))
}

// dialLimit spaces out dials that many calls may ask for. Its zero value allows one at once.
type dialLimit struct{ first, next time.Time }

// allow reports whether a dial is due, and if so records it. Its pauses are half as long as
// those of a call, so that a single call rarely waits for both.
func (l *dialLimit) allow(now time.Time, limit time.Duration, jitter func(time.Duration) time.Duration) bool {
	if now.Before(l.next) {
		return false
	}
	if now.After(l.next.Add(outageGap)) {
		l.first = now
	}
	l.next = now.Add(jitter(min(max(now.Sub(l.first)/3, minDialPause), limit)))
	return true
}
