// Package drift provides clocks that run too fast or too slow, for unmodified servers and clients
// in a synctest bubble.
package drift

import (
	"time"

	"github.com/jonboulle/clockwork"
)

// slew is the largest fraction by which chrony changes a clock's rate by default.
const slew = 0.083

// Slow and Fast are the rates of clocks that are slewed in opposite directions.
const (
	Slow = 1 - slew
	Fast = 1 + slew
)

// Clock returns a clock that starts at time.Now and runs at rate times the speed of the bubble's clock.
// Its timers and tickers run at that rate too, but the values on their channels are bubble times.
func Clock(rate float64) clockwork.Clock {
	return clock{clockwork.NewRealClock(), time.Now(), rate}
}

type clock struct {
	clockwork.Clock
	origin time.Time
	rate   float64
}

// toBubble converts a duration on this clock to bubble time. It rounds up, because a timer
// must not fire early.
func (c clock) toBubble(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return time.Duration(float64(d)/c.rate) + 1
}

// Now implements clockwork.Clock.
func (c clock) Now() time.Time {
	return c.origin.Add(time.Duration(float64(time.Since(c.origin)) * c.rate))
}

// Since implements clockwork.Clock.
func (c clock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// Until implements clockwork.Clock.
func (c clock) Until(t time.Time) time.Duration { return t.Sub(c.Now()) }

// After implements clockwork.Clock.
func (c clock) After(d time.Duration) <-chan time.Time { return c.Clock.After(c.toBubble(d)) }

// Sleep implements clockwork.Clock.
func (c clock) Sleep(d time.Duration) { c.Clock.Sleep(c.toBubble(d)) }

// NewTimer implements clockwork.Clock.
func (c clock) NewTimer(d time.Duration) clockwork.Timer {
	return timer{c.Clock.NewTimer(c.toBubble(d)), c}
}

// AfterFunc implements clockwork.Clock.
func (c clock) AfterFunc(d time.Duration, fn func()) clockwork.Timer {
	return timer{c.Clock.AfterFunc(c.toBubble(d), fn), c}
}

// NewTicker implements clockwork.Clock.
func (c clock) NewTicker(d time.Duration) clockwork.Ticker {
	return ticker{c.Clock.NewTicker(c.toBubble(d)), c}
}

type timer struct {
	clockwork.Timer
	clock clock
}

// Reset implements clockwork.Timer.
func (t timer) Reset(d time.Duration) bool { return t.Timer.Reset(t.clock.toBubble(d)) }

type ticker struct {
	clockwork.Ticker
	clock clock
}

// Reset implements clockwork.Ticker.
func (t ticker) Reset(d time.Duration) { t.Ticker.Reset(t.clock.toBubble(d)) }
