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
