//go:build darwin || (linux && portable)

package supervise

import (
	"os"
	"slices"
	"syscall"
	"time"
)

// The watchdog of a nested run is outside the command's group, so it gets no requests.
const pauseSignal, resumeSignal = syscall.Signal(-1), syscall.Signal(-2)

func notifyEnclosing(chan<- os.Signal) {}

const canEverTrace = false

// tracer refuses every process, because the portable mode has only SIGSTOP.
type tracer struct{}

func (*tracer) hold(wanted, _ []member) (_ traceResult, ok bool) {
	result := traceResult{refused: map[int]bool{}}
	for _, m := range wanted {
		result.refused[m.pid] = true
	}
	return result, true
}

func (*tracer) works() bool   { return false }
func (*tracer) wait() bool    { return true }
func (*tracer) release() bool { return true }
func (*tracer) close()        {}
func probeMain() int          { return 1 }

func (process) hasPending(syscall.Signal) bool { return false }

// commandPaused takes the terminal back, so that Ctrl-C reaches this process.
func (p *Process) commandPaused() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takeTerminal()
}

// members needs no time limit, because one call lists the whole group.
func (w *watchdog) members(time.Duration, bool) (members []member, ok bool) {
	for _, p := range w.descendants() {
		m := member{process: p, state: running, isDenied: syscall.Kill(p.pid, 0) == syscall.EPERM}
		if p.stopped {
			m.state = stopped
		}
		members = append(members, m)
	}
	return members, true
}

func (*watchdog) stopThreads([]member, func(member) bool) {}

// signalMembers sends the first signal that choose returns to the whole group.
func (w *watchdog) signalMembers(members []member, choose func(member) syscall.Signal) {
	for _, m := range members {
		if sig := choose(m); sig != 0 {
			_ = syscall.Kill(-w.group, sig) // the next pass finds a process that did not get it
			return
		}
	}
}

func (w *watchdog) isCommandStopped() bool {
	return slices.ContainsFunc(w.descendants(), func(p process) bool { return p.pid == w.pid && p.stopped })
}
