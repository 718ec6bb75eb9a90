package supervise

import "golang.org/x/sys/unix"

const bootClock = unix.CLOCK_MONOTONIC // counts suspended time, unlike on Linux
