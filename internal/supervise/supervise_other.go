//go:build !linux

package supervise

import (
	"os"
	"syscall"
	"time"
)

// Die terminates this process with a signal, or failing that with the equivalent exit code.
func Die(sig syscall.Signal) {
	if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
		time.Sleep(time.Second)
	}
	os.Exit(128 + int(sig))
}
