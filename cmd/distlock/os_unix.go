//go:build unix

package main

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// restrictUmask makes all files that this process creates private to their owner, because a data
// directory reveals every lock name and holder.
func restrictUmask() { syscall.Umask(0o077) }

// signalByName looks up a name such as SIGUSR1.
func signalByName(name string) (syscall.Signal, bool) {
	sig := unix.SignalNum(name)
	return sig, sig != 0
}
