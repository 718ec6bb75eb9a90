package supervise

import (
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// forwarded are the signals that are meant for the command when the supervisor
// gets them. Ignored ones stay ignored, for the command too.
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

// stopSelf stops this process by a signal, as if it had no handler, and returns
// when it goes on. A group that no shell could continue is not stopped.
func stopSelf(sig syscall.Signal) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	setDefault(sig)
	unix.Tgkill(os.Getpid(), unix.Gettid(), sig) // this thread's: it is stopped on return
	signal.Ignore(sig)
}

// setDefault gives a signal the kernel's default action. signal.Reset would leave the
// previous action, or Go's handler, which prints a trace for SIGQUIT.
func setDefault(sig syscall.Signal) {
	var action [16]uint64 // all zeros is the default on every architecture
	const sigsetSize = 8
	syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(sig), uintptr(unsafe.Pointer(&action)), 0, sigsetSize, 0, 0)
}

// Die ends this process by a signal, so that whoever waits for it sees what a
// shell has to see: an interrupted script ends only when its command died of the
// interrupt.
func Die(sig syscall.Signal) {
	runtime.LockOSThread()
	unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) // the command has left its core
	setDefault(sig)
	var all unix.Sigset_t
	unix.PthreadSigmask(unix.SIG_SETMASK, &all, nil)
	unix.Tgkill(os.Getpid(), unix.Gettid(), sig)
	os.Exit(128 + int(sig)) // as process 1, for which no signal has a default
}
