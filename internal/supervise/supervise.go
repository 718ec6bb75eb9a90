// Package supervise runs a command that must be dead, with all its descendants, when a lease
// ends. That holds even if the process that renews the lease is stopped or killed, and whatever
// process groups and sessions the descendants create.
//
//	supervisor    calls New and Start; Process sends deadlines and signals to the guard
//	  guard       has the deadline, kills in time, and reports stops and the exit
//	    command
//	  witness     records which signals were sent to the whole process group
//
// The supervisor and the guard are subreapers (prctl(2), PR_SET_CHILD_SUBREAPER), so each can
// kill the orphans when the other was killed. The guard has its own process group, out of reach
// of the terminal. The command stays in the supervisor's group, so that shells and terminals
// treat it like any program. Forward skips a signal that the witness has received too, because
// the command has it already.
//
// The package does not protect against the supervisor and the guard being killed together, and
// cannot kill another user's processes. Only Die exists on systems other than Linux.
//
// The helpers are this program, started again: any program that imports this package can be one
// of them, and then does not reach main.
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
