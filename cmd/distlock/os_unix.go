//go:build unix

package main

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/supervise"
)

// restrictUmask makes every file that this process makes the owner's alone: a data
// directory holds the names of everything that is locked, and by whom.
func restrictUmask() { syscall.Umask(0o077) }

// signalByName knows SIGUSR1.
func signalByName(name string) (syscall.Signal, bool) {
	sig := unix.SignalNum(name)
	return sig, sig != 0
}

// terminalWidth is a terminal's number of columns; 0 for another file.
func terminalWidth(f *os.File) int {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	switch {
	case err != nil:
		return 0
	case size.Col == 0: // a serial line does not know
		return 80
	}
	return int(size.Col)
}

// exitWhenUnread ends this process once nobody can read what it writes to a pipe, as the next
// write would: after `| head -1` there may be none for hours.
func exitWhenUnread(f *os.File) {
	fd := []unix.PollFd{{Fd: int32(f.Fd())}} // errors are always polled for
	for {
		switch n, err := unix.Poll(fd, -1); {
		case err == unix.EINTR:
		case n > 0 && fd[0].Revents&unix.POLLERR != 0:
			supervise.Die(syscall.SIGPIPE)
		default:
			return
		}
	}
}
