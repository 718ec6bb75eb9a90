//go:build unix

package server

import (
	"math"

	"golang.org/x/sys/unix"
)

// openFileLimit returns how many files this process may have open.
func openFileLimit() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 1024
	}
	return int(min(uint64(limit.Cur), math.MaxInt32))
}
