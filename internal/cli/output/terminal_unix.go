//go:build unix

package output

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/cli/supervise"
)

// TerminalWidth returns the number of columns of a terminal, or 0 if f is not a terminal.
func TerminalWidth(f *os.File) int {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	switch {
	case err != nil:
		return 0
	case size.Col == 0: // a serial line reports no size
		return 80
	}
	return int(size.Col)
}

// terminalHeight returns the number of rows of a terminal.
func terminalHeight(f *os.File) int {
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil || size.Row == 0 {
		return 24
	}
	return int(size.Row)
}

// jobState reports whether f is the controlling terminal, and whether this process is in its
// foreground.
func jobState(f *os.File) (isControlling, isForeground bool) {
	foreground, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	own, _ := unix.Getpgid(0)
	return err == nil, err == nil && foreground == own
}

// exitWhenReaderCloses terminates this process with SIGPIPE as soon as the pipe's reader is gone.
// The next write would do the same, but after `| head -1` that write may be hours away.
func exitWhenReaderCloses(f *os.File) {
	fd := []unix.PollFd{{Fd: int32(f.Fd())}} // poll always reports errors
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
