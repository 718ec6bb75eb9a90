//go:build linux || darwin

package supervise

import (
	"time"

	"golang.org/x/sys/unix"
)

// bootNow reads a clock that all processes share, and that keeps counting while the system is
// suspended.
func bootNow() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(bootClock, &ts); err != nil {
		panic(err) // supported since Linux 2.6.39 and macOS 10.12
	}
	return time.Duration(ts.Nano())
}
