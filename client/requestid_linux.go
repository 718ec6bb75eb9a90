package client

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// getrandom fills b with a system call, and reports whether that worked. Both crypto/rand and
// unix.Getrandom prefer the vDSO, whose state is in the process and may be part of a snapshot.
func getrandom(b *[8]byte) bool {
	n, _, errno := unix.RawSyscall(unix.SYS_GETRANDOM, uintptr(unsafe.Pointer(b)), uintptr(len(b)), unix.GRND_NONBLOCK)
	return errno == 0 && int(n) == len(b)
}
