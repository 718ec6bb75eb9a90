package client

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestBoottimeMatchesSystemClock(t *testing.T) {
	now := boottime()
	for range 10_000 {
		var before, after unix.Timespec
		unix.ClockGettime(unix.CLOCK_BOOTTIME, &before)
		got := now()
		unix.ClockGettime(unix.CLOCK_BOOTTIME, &after)
		const slack = int64(200 * time.Microsecond)
		if n := int64(got); n < before.Nano()-slack || n > after.Nano()+slack {
			t.Fatalf("%v is not between %v and %v", got, time.Duration(before.Nano()), time.Duration(after.Nano()))
		}
	}
}

// TestBoottimeIsCached checks that the boot clock is reread only after a suspension, or after
// the wall clock is set, which looks the same.
func TestBoottimeIsCached(t *testing.T) {
	var passed, slept, set time.Duration
	reads := 0
	now := cachedBootClock(func() (time.Duration, time.Duration) { return passed, 1000*time.Hour + passed + slept + set }, func() time.Duration {
		reads++
		return time.Hour + passed + slept
	})
	is := func(what string, most int) {
		t.Helper()
		for range 10 {
			passed += time.Second
			if got := now(); (got - time.Hour - passed - slept).Abs() > 100*time.Microsecond {
				t.Errorf("%s: %v instead of %v", what, got, time.Hour+passed+slept)
			}
		}
		if reads > most {
			t.Errorf("%s: read %d times instead of %d", what, reads, most)
		}
	}
	is("awake", 1)
	slept = 3 * time.Hour
	is("after a suspension", 2)
	slept += time.Millisecond
	is("after a short one", 3)
	set = -5 * time.Hour
	is("after the clock was set back", 4)
	slept += time.Second
	is("after another suspension", 5)
}
