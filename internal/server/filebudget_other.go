//go:build !unix

package server

// openFileLimit returns a large number, because only memory limits open files on this platform.
func openFileLimit() int { return 1 << 20 }
