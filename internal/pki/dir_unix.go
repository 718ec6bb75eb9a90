//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package pki

import (
	"errors"
	"os"
	"syscall"
)

// flock blocks until it has locked the open directory. Closing the file releases the lock.
// On a file system without flock support, it succeeds without locking.
func flock(f *os.File) error {
	for {
		switch err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); {
		case err == nil, errors.Is(err, syscall.ENOTSUP), errors.Is(err, syscall.ENOSYS), errors.Is(err, syscall.EINVAL),
			errors.Is(err, syscall.EBADF), errors.Is(err, syscall.ENOLCK): // NFS requires a file that is open for writing
			return nil
		case !errors.Is(err, syscall.EINTR):
			return err
		}
	}
}
