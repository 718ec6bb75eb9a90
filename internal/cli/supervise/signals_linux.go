//go:build !portable

package supervise

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ignoreStops ignores the signals by which a terminal stops a process group.
func ignoreStops() { signal.Ignore(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU) }

// stopSelf stops this process with the signal's default action, and returns when the process is
// resumed. The kernel does not stop an orphaned process group, which no shell could resume.
func stopSelf(sig syscall.Signal) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	setDefault(sig)
	unix.Tgkill(os.Getpid(), unix.Gettid(), sig) // signal this thread, so that it stops before the call returns
	signal.Ignore(sig)
}

// setDefault gives a signal the kernel's default action. signal.Reset would leave the
// previous action, or Go's handler, which prints a trace for SIGQUIT.
func setDefault(sig syscall.Signal) {
	var action [16]uint64 // all zeros is the default on every architecture
	const sigsetSize = 8
	syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&action)), 0, sigsetSize, 0, 0)
}

// Die terminates this process with a signal, so that the parent sees the signal in the wait status.
// Shells rely on that: an interrupted script aborts only if its command died of the interrupt.
func Die(sig syscall.Signal) {
	runtime.LockOSThread()
	unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // only the command should dump core
	setDefault(sig)
	var all unix.Sigset_t
	unix.PthreadSigmask(unix.SIG_SETMASK, &all, nil)
	unix.Tgkill(os.Getpid(), unix.Gettid(), sig)
	os.Exit(128 + int(sig)) // reached as PID 1, which default signal actions do not affect
}
