package history

import (
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/lease/machine"
)

// steppedClock shifts only its wall time.
type steppedClock struct {
	clockwork.Clock
	shift      atomic.Int64
	startShift time.Duration // the shift when the history started
}

func (c *steppedClock) Since(t time.Time) time.Duration { return c.Clock.Since(t) + c.startShift }

func (c *steppedClock) Now() time.Time { return c.Clock.Now().Add(time.Duration(c.shift.Load())) }

const hour = int64(time.Hour)

// holdShifted acquires and releases a lock under a leader whose clock is ahead by shift.
func (r *rig) holdShifted(shift int64) {
	c := r.request("one", "a")
	b := machine.Batch{Stamp: now() + shift, Commands: []machine.Command{c, &machine.Abandon{Caller: c.Caller, Request: c.Request}}}
	r.log = append(r.log, b)
	r.store.Apply(b)
}

func TestClockSteps(t *testing.T) {
	const minute = int64(time.Minute)
	type (
		set     int64 // sets the local clock's shift
		hold    int64 // holds a lock under a leader with that shift
		wait    int64
		restart int64 // restarts with that shift
	)
	// Each case starts ten minutes after a hold. want is relative to that start.
	for name, c := range map[string]struct {
		actions []any
		want    []Period
	}{
		"none":                         {[]any{hold(0)}, nil},
		"forward while idle":           {[]any{set(hour)}, []Period{{0, hour, 0}}},
		"backward while idle":          {[]any{set(-minute)}, []Period{{-minute, 0, 0}}},
		"backward and corrected later": {[]any{set(-minute), hold(-minute), wait(5 * minute), set(0)}, []Period{{-minute, 5 * minute, 0}}},
		"forward for one event":        {[]any{set(hour), hold(hour), set(0)}, []Period{{0, hour, 0}}},
		"backward while down":          {[]any{restart(-30 * minute)}, []Period{{-30 * minute, -10 * minute, 0}}},
		"corrected after startup":      {[]any{restart(hour), wait(minute), set(0)}, []Period{{0, hour + minute, 0}}},
		"another leader is behind":     {[]any{hold(-30 * minute)}, []Period{{-30 * minute, -10 * minute, 0}}},
		"another leader is ahead":      {[]any{hold(hour)}, []Period{{0, hour, 0}}},
		"another leader was ahead":     {[]any{hold(minute), wait(5 * minute), hold(minute), wait(5 * minute), hold(0)}, []Period{{0, 6 * minute, 0}}},
	} {
		t.Run(name, func(t *testing.T) {
			clock := &steppedClock{Clock: clockwork.NewRealClock()}
			withRig(t, func(c *Config) { c.Clock = clock }, func(r *rig) {
				r.pass(time.Hour)
				r.holdShifted(0)
				r.pass(10 * time.Minute)
				var want []Period
				for _, p := range c.want {
					want = append(want, Period{From: now() + p.From, To: now() + p.To})
				}
				for _, action := range c.actions {
					switch n := action.(type) {
					case set:
						clock.shift.Store(int64(n))
					case hold:
						r.holdShifted(int64(n))
					case wait:
						r.pass(time.Duration(n))
					case restart:
						r.Close(r.Context())
						clock.shift.Store(int64(n))
						clock.startShift, r.snapshot = time.Duration(n), len(r.log)
						r.start()
					}
				}
				if got := r.query(Query{}).Steps; !slices.Equal(got, want) || r.Status().Gaps != len(want) {
					r.Errorf("steps = %v, want %v; status %+v", got, want, r.Status())
				}
				r.snapshot = len(r.log)
				r.restart()
				if got := r.query(Query{}).Steps; !slices.Equal(got, want) {
					r.Errorf("steps after a restart = %v, want %v", got, want)
				}
				if got := r.query(Query{Until: now() - 45*minute}).Steps; len(got) > 0 {
					r.Errorf("steps of an earlier period = %v, want none", got)
				}
			})
		})
	}
}

func TestClockStepDoesNotUncoverUnrecordedTimes(t *testing.T) {
	clock := &steppedClock{Clock: clockwork.NewRealClock()}
	withRig(t, func(c *Config) { c.Clock = clock }, func(r *rig) {
		release := r.acquire("forgotten", "a")
		r.pass(time.Minute)
		held := now()
		r.pass(time.Minute)
		r.apply(release)
		os.Remove(r.cfg.Path)
		r.pass(time.Minute)
		clock.shift.Store(-hour)
		r.holdShifted(-hour)
		if got := r.tokens("a"); len(got) != 1 {
			r.Errorf("tokens = %v, want only the hold after the step", got)
		}
		clock.shift.Store(0)
		if page := r.query(Query{Since: held, Until: held, Instant: true}); len(page.Steps) != 1 {
			r.Errorf("page = %+v, want a step", page)
		}
	})
}
