//go:build !linux

package tune

import "os"

// MemoryDir returns os.TempDir, because only Linux has a standard directory in memory.
func MemoryDir() string { return os.TempDir() }
