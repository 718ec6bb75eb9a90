//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package flock

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// Supported reports whether Try works on this system.
const Supported = true

func try(f *os.File) (bool, error) {
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		switch {
		case err == nil:
			return true, nil
		case errors.Is(err, syscall.EWOULDBLOCK):
			return false, nil
		case !errors.Is(err, syscall.EINTR):
			return false, err
		}
	}
}

func unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }

func stat(info fs.FileInfo) fileIDs {
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return fileIDs{int(s.Uid), int(s.Gid), uint64(s.Dev), true}
	}
	return fileIDs{}
}
