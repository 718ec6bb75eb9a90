//go:build portable

package supervise

import (
	"os"
	"strconv"
	"syscall"
)

// groupMembers returns the living members of a process group. It stands in for one system call of macOS,
// so it reads only the members: on a busy machine, reading every process takes longer than a pause may.
func groupMembers(group int) []process {
	var found []process
	names, _ := os.ReadDir("/proc")
	for _, name := range names {
		pid, err := strconv.Atoi(name.Name())
		if err != nil {
			continue
		}
		if pgid, err := syscall.Getpgid(pid); err != nil || pgid != group {
			continue
		}
		if p, ok := readProcess(pid); ok && !p.zombie {
			found = append(found, p)
		}
	}
	return found
}
