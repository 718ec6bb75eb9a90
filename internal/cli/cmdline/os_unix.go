//go:build unix

package cmdline

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// RestrictUmask makes all files that this process creates private to their owner, because a data
// directory reveals every lock name and holder.
func RestrictUmask() { syscall.Umask(0o077) }

// SignalByName looks up a name such as SIGUSR1.
func SignalByName(name string) (syscall.Signal, bool) {
	sig := unix.SignalNum(name)
	return sig, sig != 0
}
