//go:build !unix

package capacity

// OpenFileLimit returns a large number, because only memory limits open files on this platform.
func OpenFileLimit() int { return 1 << 20 }
