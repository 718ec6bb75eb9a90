package proctest

import (
	"os"
	"os/signal"
	"syscall"
)

// DefaultSignals gives child processes the default signal handling, even if nohup or a shell's
// & has made this process ignore some signals.
func DefaultSignals() {
	for _, sig := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT} {
		if signal.Ignored(sig) {
			signal.Notify(make(chan os.Signal, 1), sig)
		}
	}
}
