//go:build !linux

package supervise

import (
	"os"
	"syscall"
	"time"
)

// Die ends this process as if by a signal.
func Die(sig syscall.Signal) {
	if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
		time.Sleep(time.Second)
	}
	os.Exit(128 + int(sig))
}
