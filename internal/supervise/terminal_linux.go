package supervise

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// onTerminal reports whether this process has a controlling terminal, in which case a shell may be
// waiting for its process group.
func onTerminal() bool {
	file, err := os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err == nil {
		file.Close()
	}
	return err == nil
}

// shellCanResume reports whether a shell could resume this process's group. If not, Ctrl-Z should
// do nothing, but the kernel still stops the command, because its parent, the guard, is outside
// the group.
func shellCanResume() bool {
	group := syscall.Getpgrp()
	session, _ := unix.Getsid(0)
	for pid := os.Getppid(); ; {
		p, ok := readProcess(pid)
		if !ok || p.group != group {
			return ok && p.session == session
		}
		pid = p.parent
	}
}

// terminal is the controlling terminal. file is nil unless this process is in the foreground.
type terminal struct {
	file *os.File
}

func openTerminal() terminal {
	file, err := os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return terminal{}
	}
	if group, err := unix.IoctlGetInt(int(file.Fd()), unix.TIOCGPGRP); err != nil || group != syscall.Getpgrp() {
		file.Close()
		return terminal{}
	}
	return terminal{file}
}

// restore takes the foreground back from a dead process group, such as that of a killed shell that
// the command had started.
func (t terminal) restore(own int) {
	if t.file == nil {
		return
	}
	defer t.file.Close()
	group, err := unix.IoctlGetInt(int(t.file.Fd()), unix.TIOCGPGRP)
	if err == nil && group != own && syscall.Kill(-group, 0) == syscall.ESRCH {
		unix.IoctlSetPointerInt(int(t.file.Fd()), unix.TIOCSPGRP, own)
	}
}
