package tune

import (
	"os"
	"syscall"
)

// MemoryDir returns a directory in memory if enough is free, and otherwise os.TempDir.
func MemoryDir() string {
	const memory = "/dev/shm"
	var free syscall.Statfs_t
	if err := syscall.Statfs(memory, &free); err != nil || free.Bavail*uint64(free.Bsize) < 2<<30 {
		return os.TempDir()
	}
	return memory
}
