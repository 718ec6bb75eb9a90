package drift

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
)

func TestWaitsRunAtTheClocksRate(t *testing.T) {
	waits := map[string]func(c clockwork.Clock, d time.Duration){
		"Sleep":     clockwork.Clock.Sleep,
		"After":     func(c clockwork.Clock, d time.Duration) { <-c.After(d) },
		"NewTimer":  func(c clockwork.Clock, d time.Duration) { <-c.NewTimer(d).Chan() },
		"NewTicker": func(c clockwork.Clock, d time.Duration) { <-c.NewTicker(d).Chan() },
		"AfterFunc": func(c clockwork.Clock, d time.Duration) {
			fired := make(chan struct{})
			c.AfterFunc(d, func() { close(fired) })
			<-fired
		},
		"Timer.Reset": func(c clockwork.Clock, d time.Duration) {
			timer := c.NewTimer(time.Hour)
			timer.Reset(d)
			<-timer.Chan()
		},
		"Ticker.Reset": func(c clockwork.Clock, d time.Duration) {
			ticker := c.NewTicker(time.Hour)
			ticker.Reset(d)
			<-ticker.Chan()
		},
	}
	for name, wait := range waits {
		for _, rate := range []float64{Slow, Fast} {
			synctest.Test(t, func(t *testing.T) {
				c, began := Clock(rate), time.Now()
				wait(c, time.Minute)
				if got := c.Since(began); got < time.Minute || got > time.Minute+time.Microsecond {
					t.Errorf("%s at rate %v took %v on the clock, want 1m", name, rate, got)
				}
				if got, want := time.Since(began), time.Duration(float64(time.Minute)/rate); (got - want).Abs() > time.Microsecond {
					t.Errorf("%s at rate %v took %v in the bubble, want %v", name, rate, got, want)
				}
			})
		}
	}
}
