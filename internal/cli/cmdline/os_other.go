//go:build !unix

package cmdline

import (
	"syscall"
)

// RestrictUmask does nothing on systems without a umask.
func RestrictUmask() {}

func SignalByName(string) (syscall.Signal, bool) { return 0, false }
