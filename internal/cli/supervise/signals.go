//go:build linux || darwin

package supervise

import (
	"os"
	"os/signal"
	"syscall"
)

// forwarded lists the signals that the supervisor forwards to the command. A signal that was
// ignored at startup stays ignored, in the command too.
var forwarded = []syscall.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH, syscall.SIGCONT,
}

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

// awaitDelivery waits until the runtime has delivered every signal that it has caught. SIGCHLD is
// arbitrary: every call of Stop waits.
func awaitDelivery() {
	barrier := make(chan os.Signal, 1)
	signal.Notify(barrier, syscall.SIGCHLD)
	signal.Stop(barrier)
}

// audience says which processes get a signal.
type audience int

const (
	wholeGroup   audience = iota + 1
	handlersOnly          // the command, and the descendants that the signal would not kill outright
	commandOnly
)

// audienceOf decides who gets a signal. By convention, HUP, USR1 and USR2 ask a program that handles them
// to reload or to save its state, and it expects its children to keep running. A descendant with its
// own handler still gets them, because the command may be a wrapper script that only wants to survive them.
func (w *watchdog) audienceOf(sig syscall.Signal) audience {
	switch sig {
	case syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTSTP, syscall.SIGCONT:
		return wholeGroup
	}
	isMessage := sig == syscall.SIGHUP || sig == syscall.SIGUSR1 || sig == syscall.SIGUSR2
	switch {
	case w.signalsCommandOnly:
		return commandOnly
	case isMessage && !w.exited && handles(w.pid, sig):
		return handlersOnly
	}
	return wholeGroup
}

// signalCommand signals only the command. Its PID cannot be reused before the watchdog has reaped it.
func (w *watchdog) signalCommand(sig syscall.Signal) {
	if !w.exited {
		_ = syscall.Kill(w.pid, sig) // it fails only for another user's process, which the final sweep reports
	}
}

func bit(sig syscall.Signal) uint64 { return 1 << (sig - 1) }
