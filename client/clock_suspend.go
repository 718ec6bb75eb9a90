//go:build linux || darwin

package client

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// boottime returns a clock that measures the time since boot, including time spent
// suspended. Go's monotonic clock stops during suspension, but leases keep expiring.
func boottime() (now func() time.Duration) {
	start := time.Now()
	return cachedBootClock(func() (monotonic, wall time.Duration) {
		t := time.Now()
		return t.Sub(start), time.Duration(t.UnixNano())
	}, func() time.Duration {
		var ts unix.Timespec
		if err := unix.ClockGettime(suspendClock, &ts); err != nil {
			panic("client: failed to read the clock: " + err.Error()) // supported since Linux 2.6.39 and macOS 10.12
		}
		return time.Duration(ts.Nano())
	})
}

// cachedBootClock returns a clock that tracks boot without calling it on every read,
// because boot is a system call that takes several times as long as time.Now. A suspension
// advances both the wall clock and boot relative to the monotonic clock, so boot is reread
// only when the wall clock's offset changes. A suspension goes unnoticed only if the wall
// clock is also set back by the time slept, to within 0.1 ms.
func cachedBootClock(clocks func() (monotonic, wall time.Duration), boot func() time.Duration) (now func() time.Duration) {
	type offsets struct{ boot, wall time.Duration } // relative to the monotonic clock
	const same = 100 * time.Microsecond
	var known atomic.Pointer[offsets]
	read := func() time.Duration {
		for tries := 1; ; tries++ {
			monotonic, wall := clocks()
			t := boot()
			if after, _ := clocks(); after-monotonic < same || tries == 10 { // the readings are close enough together
				known.Store(&offsets{t - monotonic, wall - monotonic})
				return t
			}
		}
	}
	read()
	return func() time.Duration {
		monotonic, wall := clocks()
		last := known.Load()
		if moved := wall - monotonic - last.wall; moved.Abs() >= same {
			return read()
		}
		return monotonic + last.boot
	}
}
