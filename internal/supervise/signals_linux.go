package supervise

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// forwarded lists the signals that the supervisor forwards to the command. A signal that was
// ignored at startup stays ignored, in the command too.
var forwarded = []syscall.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGCONT,
}

// ignoreStops ignores the signals by which a terminal stops a process group.
func ignoreStops() { signal.Ignore(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU) }

// catchable returns the forwarded signals that are not ignored. Go reports inherited dispositions
// only for HUP and INT; a shell that ignores INT for a background job also ignores QUIT.
func catchable() []os.Signal {
	var found []os.Signal
	for _, sig := range forwarded {
		of := sig
		if sig == syscall.SIGQUIT {
			of = syscall.SIGINT
		}
		if !signal.Ignored(of) {
			found = append(found, sig)
		} else if sig == syscall.SIGQUIT {
			signal.Ignore(sig)
		}
	}
	return found
}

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
