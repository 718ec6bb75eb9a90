//go:build unix

package capacity

import (
	"math"

	"golang.org/x/sys/unix"
)

// OpenFileLimit returns how many files this process may have open.
func OpenFileLimit() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 1024
	}
	return int(min(uint64(limit.Cur), math.MaxInt32))
}
