//go:build !portable

package supervise

import (
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// This keeps tracers off the main thread, which Go parks instead of ending it with its goroutine.
func init() { runtime.LockOSThread() }

// waitFor returns the next status of a child.
func waitFor(t *testing.T, pid int) (status syscall.WaitStatus) {
	t.Helper()
	for {
		switch _, err := syscall.Wait4(pid, &status, 0, nil); err {
		case nil:
			return status
		case syscall.EINTR:
		default:
			t.Fatal(err)
		}
	}
}

// TestTraceesDieWithTracer stands for a watchdog that is killed during a pause.
func TestTraceesDieWithTracer(t *testing.T) {
	pid := startChild(t, "", "/bin/sh", "-c", "exec sleep 60")
	tracer, members := &tracer{}, []member{{process: process{pid: pid}}}
	for ok := false; !ok; {
		_, ok = tracer.hold(members, members)
	}
	waitFor(t, pid)
	tracer.close()
	if status := waitFor(t, pid); status.Signal() != syscall.SIGKILL {
		t.Errorf("status = %#x, want SIGKILL", status)
	}
}

// TestDetachKeepsSignal covers a signal that arrives between PTRACE_SEIZE and PTRACE_INTERRUPT.
func TestDetachKeepsSignal(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	pid := startChild(t, "", "/bin/sleep", "60")
	if err := ptrace(unix.PTRACE_SEIZE, pid, 0); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGUSR1); err != nil {
		t.Fatal(err)
	}
	waitFor(t, pid)
	if err := detach(pid); err != nil {
		t.Fatal(err)
	}
	if status := waitFor(t, pid); status.Signal() != syscall.SIGUSR1 {
		t.Errorf("status = %#x, want SIGUSR1", status)
	}
}
