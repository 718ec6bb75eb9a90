//go:build !linux || portable

package supervise

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// Die terminates this process with a signal, or failing that with the equivalent exit code. Go
// dies of only four signals; it discards the others or prints a stack trace.
func Die(sig syscall.Signal) {
	switch sig {
	case syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL:
		signal.Reset(sig)
		if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
			time.Sleep(time.Second) // another thread may handle the signal
		}
	}
	os.Exit(128 + int(sig))
}
