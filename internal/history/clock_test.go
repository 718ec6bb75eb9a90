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
	// Each case starts ten minutes after a hold. want is relative to that start.
	for name, c := range map[string]struct {
		do   func(r *rig, shift *atomic.Int64)
		want []Period
	}{
		"none":                {func(r *rig, _ *atomic.Int64) { r.holdShifted(0) }, nil},
		"forward while idle":  {func(_ *rig, shift *atomic.Int64) { shift.Store(hour) }, []Period{{0, hour, 0}}},
		"backward while idle": {func(_ *rig, shift *atomic.Int64) { shift.Store(-minute) }, []Period{{-minute, 0, 0}}},
		"backward and corrected much later": {func(r *rig, shift *atomic.Int64) {
			shift.Store(-minute)
			r.holdShifted(-minute)
			r.pass(5 * time.Minute)
			shift.Store(0)
		}, []Period{{-minute, 5 * minute, 0}}},
		"forward for one event": {func(r *rig, shift *atomic.Int64) {
			shift.Store(hour)
			r.holdShifted(hour)
			shift.Store(0)
		}, []Period{{0, hour, 0}}},
		"backward while down": {func(r *rig, shift *atomic.Int64) {
			r.Close(r.Context())
			shift.Store(-30 * minute)
			r.snapshot = len(r.log)
			r.start()
		}, []Period{{-30 * minute, -10 * minute, 0}}},
		"corrected after startup": {func(r *rig, shift *atomic.Int64) {
			r.Close(r.Context())
			shift.Store(hour)
			r.cfg.Clock.(*steppedClock).startShift = time.Hour
			r.start()
			r.pass(time.Minute)
			shift.Store(0)
		}, []Period{{0, hour + minute, 0}}},
		"another leader is behind": {func(r *rig, _ *atomic.Int64) { r.holdShifted(-30 * minute) }, []Period{{-30 * minute, -10 * minute, 0}}},
		"another leader is ahead":  {func(r *rig, _ *atomic.Int64) { r.holdShifted(hour) }, []Period{{0, hour, 0}}},
		"another leader was ahead for a while": {func(r *rig, _ *atomic.Int64) {
			r.holdShifted(minute)
			r.pass(5 * time.Minute)
			r.holdShifted(minute)
			r.pass(5 * time.Minute)
			r.holdShifted(0)
		}, []Period{{0, 6 * minute, 0}}},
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
				c.do(r, &clock.shift)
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
