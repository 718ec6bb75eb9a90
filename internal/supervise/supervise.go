// Package supervise runs a command that must be dead, with everything that it
// started, when a lease ends: also when the process that renews the lease is
// stopped or killed, and whatever process groups and sessions the command's
// descendants have made.
//
// Three processes take part, beside the command. The supervisor is the program
// that calls Start.
// Its guard is the command's parent, has the lease's deadline, and kills the
// command in time. Both are subreapers (prctl(2), PR_SET_CHILD_SUBREAPER): an
// orphan stays below them, so that each can kill what is left when the other
// has been killed. The guard has a process group of its own, out of reach of
// the terminal's signals; the command stays in the supervisor's group, so that
// a terminal and a shell treat it as any other program. The witness is in that
// group too: it tells whether a signal that the supervisor got was sent to the
// whole group, and thus to the command already, or has to be passed on.
//
// It needs Linux. The guard, the witness and the command before its exec are this
// program, started again: any program that imports this package can be one of them,
// and then does not reach main.
package supervise

import (
	"fmt"
	"syscall"
	"time"
)

// DeadlineFile is the variable that names a file with the lease's present
// deadline, in RFC 3339, to the command.
const DeadlineFile = "DISTLOCK_DEADLINE_FILE"

// Command is what to run.
type Command struct {
	Path string   // of the program
	Args []string // its own name first
	Env  []string
	TTL  time.Duration // of the lease
	// Left is how long the lease may still be believed alive.
	Left func() time.Duration
}

// Event is something that happens while the command runs.
type Event struct {
	// Stopped is the signal that has stopped the command: the supervisor should
	// call Suspend, as a shell waits for both. 0 for another event.
	Stopped syscall.Signal
	// Slow is a process that has been killed and is not dead yet.
	Slow string
}

// Result is how the command ended.
type Result struct {
	Code      int            // its exit code, or 128 and the signal's number
	Signal    syscall.Signal // that ended it; 0 for none
	Asked     bool           // the guard asked it to end, because the lease was in danger
	Killed    bool           // the guard killed it, because the lease was lost or nearly so
	GuardDied bool           // the guard was killed, and the command for that
	Left      []string       // processes of the command that could not be killed
}

// StartError says why the command could not be started.
type StartError struct {
	Path string
	Err  error
}

func (e *StartError) Error() string { return fmt.Sprintf("cannot run %s: %v", e.Path, e.Err) }
func (e *StartError) Unwrap() error { return e.Err }
