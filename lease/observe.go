package lease

import "time"

// Observer is notified of the manager's activity, for metrics. Its methods run on the
// manager's loop, so they must return immediately and must not call the manager. GroupRefused also runs on
// other goroutines.
type Observer interface {
	// Granted reports a grant and how long its call waited, which is 0 if it did not wait.
	Granted(waited time.Duration)
	// Expired reports an expired lease and how long after its deadline the expiry was applied.
	Expired(lag time.Duration)
	// Lost reports a lease or hold that ended without being released, and the cause.
	Lost(hold bool, cause string)
	// Committed reports a batch and the time from its proposal until it was applied.
	Committed(commands int, took time.Duration)
	// Turned reports the duration of a loop turn, excluding the wait for the next one.
	Turned(took time.Duration)

	// GroupWaited reports a grant that had to wait, once for each of its groups; see Groups.
	GroupWaited(group int, waited time.Duration)
	// GroupHeld reports a hold that was released or lost, once for each of its groups.
	GroupHeld(group int, held time.Duration)
	// GroupLost follows GroupHeld if the hold was lost.
	GroupLost(group int, cause string)
	// GroupReported follows GroupHeld if the release had an outcome.
	GroupReported(group int, succeeded bool)
	// GroupRefused reports a refused acquisition, once for each of its groups; see Refusals.
	GroupRefused(group int, reason string)
}

type nopObserver struct{}

func (nopObserver) Granted(time.Duration)        {}
func (nopObserver) Expired(time.Duration)        {}
func (nopObserver) Lost(bool, string)            {}
func (nopObserver) Committed(int, time.Duration) {}
func (nopObserver) Turned(time.Duration)         {}

func (nopObserver) GroupWaited(int, time.Duration) {}
func (nopObserver) GroupHeld(int, time.Duration)   {}
func (nopObserver) GroupLost(int, string)          {}
func (nopObserver) GroupReported(int, bool)        {}
func (nopObserver) GroupRefused(int, string)       {}
