package client

import "golang.org/x/sys/unix"

// suspendClock keeps running while the machine is suspended, unlike CLOCK_MONOTONIC on
// Linux and unlike Go's monotonic clock on macOS.
const suspendClock = unix.CLOCK_MONOTONIC
