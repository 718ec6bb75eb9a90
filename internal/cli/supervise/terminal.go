//go:build linux || darwin

package supervise

import (
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// OnTerminal reports whether this process has a controlling terminal, in which case a shell may be
// waiting for its process group.
func OnTerminal() bool { return withTerminal(func(int) {}) }

// withTerminal calls do with the controlling terminal, and reports whether there is one.
func withTerminal(do func(fd int)) bool {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err == nil {
		do(fd)
		unix.Close(fd)
	}
	return err == nil
}

// foreground returns the terminal's foreground process group. ok is false without a terminal.
func foreground() (group int, ok bool) {
	withTerminal(func(fd int) {
		var err error
		group, err = unix.IoctlGetInt(fd, unix.TIOCGPGRP)
		ok = err == nil
	})
	return group, ok
}

// inForeground reports whether a process group is in the terminal's foreground.
func inForeground(group int) bool {
	current, ok := foreground()
	return ok && current == group
}

// setForeground gives the terminal to a process group. A caller in the background must ignore SIGTTOU.
func setForeground(group int) {
	withTerminal(func(fd int) { unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, group) })
}

// reclaimTerminal takes the foreground back from a dead process group, such as that of a killed
// shell that the command had started.
func reclaimTerminal() {
	own := syscall.Getpgrp()
	group, ok := foreground()
	if !ok || group == own {
		return
	}
	// macOS returns EPERM for a group of zombies.
	if err := syscall.Kill(-group, 0); err == syscall.ESRCH || err == syscall.EPERM && runtime.GOOS == "darwin" {
		setForeground(own)
	}
}
