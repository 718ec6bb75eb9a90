//go:build linux || darwin

package supervise

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

// Operators kill a job by a pattern, as with `pkill -9 -f backup.sh` or `killall -9 distlock`. That may select the
// supervisor, so it must never select the watchdog too. The watchdog's name and command line are therefore constant.
// It finds its pipes through a variable, and reads everything else from the supervisor.
const (
	helperName    = "exe"                      // on Linux, the kernel takes this name from /proc/self/exe
	pipesVariable = "_DISTLOCK_WATCHDOG_PIPES" // the input and output descriptors
)

// launch tells the watchdog what to run.
type launch struct {
	group              int // the command's process group, or 0 for a new one
	ttl                time.Duration
	deadline           time.Duration // see bootNow; a separate line would be dropped if the words fill the pipe
	signalsCommandOnly bool          // see Command.SignalCommandOnly
	words              []string      // the program's path, followed by its arguments
}

// encode separates the words with NUL, the only byte that they cannot contain.
func (l launch) encode() []byte {
	words := strings.Join(l.words, "\x00")
	return fmt.Appendf(nil, "launch %d %d %t %d\n%sdeadline %d\n", l.group, int64(l.ttl), l.signalsCommandOnly, len(words), words, int64(l.deadline))
}

// readLaunch reads what encode has written, and nothing beyond it.
func readLaunch(from pipe) (l launch, err error) {
	var size int
	if _, err := fmt.Fscanf(from, "launch %d %d %t %d\n", &l.group, (*int64)(&l.ttl), &l.signalsCommandOnly, &size); err != nil {
		return l, err
	}
	words := make([]byte, size)
	if _, err := io.ReadFull(from, words); err != nil {
		return l, err
	}
	l.words = strings.Split(string(words), "\x00")
	_, err = fmt.Fscanf(from, "deadline %d\n", (*int64)(&l.deadline))
	return l, err
}

// takePipes returns the watchdog's descriptors, and removes their variable before the command can inherit it.
func takePipes() (in, out int, err error) {
	if _, err := fmt.Sscan(os.Getenv(pipesVariable), &in, &out); err != nil {
		return 0, 0, err
	}
	return in, out, os.Unsetenv(pipesVariable)
}
