package client

import "golang.org/x/sys/unix"

// suspendClock keeps running while the machine is suspended.
const suspendClock = unix.CLOCK_BOOTTIME
