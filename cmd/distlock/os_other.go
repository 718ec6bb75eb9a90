//go:build !unix

package main

import (
	"syscall"
)

// restrictUmask does nothing on systems without a umask.
func restrictUmask() {}

func signalByName(string) (syscall.Signal, bool) { return 0, false }
