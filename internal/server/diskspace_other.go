//go:build !(linux || darwin || freebsd)

package server

// diskSpace is not implemented on this platform.
func diskSpace(string) (free, size uint64) { return 0, 0 }
