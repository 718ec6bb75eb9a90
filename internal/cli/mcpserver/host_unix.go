//go:build unix

package mcpserver

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// AwaitHostExit returns when the host has exited or ctx is canceled. The host is the parent process,
// unless that is a wrapper script. Without Linux's /proc, only a closed standard output reveals the
// exit of a wrapper's parent.
func AwaitHostExit(ctx context.Context, parent int) {
	wrapper := outermostWrapper(parent)
	host := parentOf(wrapper)
	for tick := time.Tick(time.Second); os.Getppid() == parent && parentOf(wrapper) == host && !outputClosed(); {
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// outermostWrapper returns the furthest ancestor that passed on its own standard input, or 0.
func outermostWrapper(parent int) (wrapper int) {
	own, err := os.Stdin.Stat()
	if err != nil || own.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0 {
		return 0
	}
	for pid := parent; pid > 1; pid = parentOf(pid) {
		input, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", pid))
		if err != nil || !os.SameFile(input, own) {
			break
		}
		wrapper = pid
	}
	return wrapper
}

// parentOf returns a process's parent, or 0 if it is unknown.
func parentOf(pid int) (parent int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, field, _ := strings.Cut(string(status), "\nPPid:")
	_, _ = fmt.Sscan(field, &parent)
	return parent
}

func outputClosed() bool {
	fds := []unix.PollFd{{Fd: int32(unix.Stdout), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	return err == nil && fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
