//go:build linux || darwin

package supervise

import (
	"math"
	"slices"
	"syscall"
	"time"
)

// With Command.MaxPause, the watchdog stops the command and its descendants instead of terminating them, and
// continues them once the deadline is far enough away again. A fork can outrun SIGSTOP, so the watchdog makes
// passes until one finds nothing that runs and nothing new. It then keeps polling, because anybody can send SIGCONT.

const (
	// pausePoll is the shortest time between two checks that everything is still stopped.
	pausePoll = 20 * time.Millisecond
	// minStopPasses gives processes a chance to stop even if the watchdog itself was late.
	minStopPasses = 20
)

// runState says whether a process can execute its own code.
type runState int

const (
	running runState = iota + 1
	blocked          // in the kernel, where a signal cannot interrupt it; a pending SIGSTOP takes effect before it returns
	stopped          // or dead
)

// member is a descendant during a pause.
type member struct {
	process
	state runState
	// A process that has not fully stopped is stopping if SIGSTOP is pending, or has stopped one of its threads. SIGCONT undoes both.
	isStopping bool
	// A nested run's watchdog keeps running, and pauses its own descendants when asked to. Only it knows whether they may continue.
	isWatchdog, isUnderWatchdog bool
}

// isHeld reports whether SIGSTOP has taken effect, or is certain to.
func (m member) isHeld() bool { return m.state == stopped || m.isStopping }

// continuedSince reports whether the member has received SIGCONT since an earlier pass found it as before.
func (m member) continuedSince(before member) bool {
	if before.state == stopped {
		return m.state != stopped
	}
	return before.isStopping && !m.isHeld()
}

// pause is the watchdog's state from the first SIGSTOP until the command continues.
type pause struct {
	until      time.Duration  // when the command is killed; see bootNow
	last       map[int]member // by PID, as the last pass found them
	wasStopped map[int]bool   // by PID: stopped by somebody else before the pause
	passes     int
	nextPass   time.Duration // the delay before the next pass
	isComplete bool          // all descendants have stopped
	isEnclosed bool          // an enclosing run is paused, so the command must not continue
}

// canPause reports whether the command may be paused instead of terminated. A suspended command is not,
// because the shell would continue it.
func (w *watchdog) canPause() bool {
	if w.maxPause == 0 || !w.started || w.sentTerm {
		return false
	}
	return !w.isCommandStopped()
}

// beginPause begins a pause, unless one has begun. It signals at once, because forks make each further walk longer.
func (w *watchdog) beginPause() {
	if w.pause != nil {
		return
	}
	w.pause = &pause{until: math.MaxInt64, wasStopped: map[int]bool{}}
	if w.maxPause > 0 { // otherwise the supervisor decides, once the enclosing run has continued it
		w.pause.until = bootNow() + w.maxPause
	}
	members := w.members()
	for _, m := range members {
		w.pause.wasStopped[m.pid] = m.stopped
	}
	w.signalMembers(members, stopSignal)
}

// checkPause makes one pass, and then continues or kills the command if it is time to.
func (w *watchdog) checkPause() {
	z := w.pause
	began := bootNow()
	isQuiet, wasContinued := w.stopMembers()
	if isQuiet && !z.isComplete {
		z.isComplete = true
		w.send("paused\n")
	}
	z.passes++
	z.nextPass = max(pauseAfter(z.passes), time.Millisecond)
	if z.isComplete {
		z.nextPass = max(pausePoll, min(10*(bootNow()-began), time.Second))
	}
	isTooLate := untilKill(w.remaining(), w.ttl) <= 0 && z.passes > minStopPasses
	switch {
	case wasContinued:
		w.failPause(PauseContinued)
	case bootNow() >= z.until:
		w.failPause(PauseTimedOut)
	case untilTerm(w.remaining(), w.ttl) > 0 && !z.isEnclosed:
		w.resume()
	case !z.isComplete && isTooLate:
		w.failPause(PauseIncomplete)
	}
}

// stopMembers sends SIGSTOP to the descendants that have not stopped. isQuiet reports that none of them runs,
// and that none has changed since the last pass, so none can have a child that this pass missed.
func (w *watchdog) stopMembers() (isQuiet, wasContinued bool) {
	z, members := w.pause, w.members()
	found := make(map[int]member, len(members))
	isQuiet = z.passes > 0
	allHeld := true
	for _, m := range members {
		before := z.last[m.pid]
		found[m.pid] = m
		if m.state == running || m.state != before.state {
			isQuiet = false
		}
		if z.isComplete && m.continuedSince(before) && !m.isUnderWatchdog {
			wasContinued = true
		}
		allHeld = allHeld && m.isHeld()
	}
	z.last = found
	if !isQuiet || !allHeld {
		w.signalMembers(members, stopSignal)
	}
	return isQuiet, wasContinued
}

// stopSignal returns the signal that pauses a member, or 0 if it needs none.
func stopSignal(m member) syscall.Signal {
	switch {
	case m.isUnderWatchdog:
	case m.isWatchdog:
		return pauseSignal
	case m.state != stopped:
		return syscall.SIGSTOP
	}
	return 0
}

// resume ends the pause. Children continue first, so that no parent sees them stopped.
func (w *watchdog) resume() {
	members := w.members()
	slices.Reverse(members)
	w.signalMembers(members, func(m member) syscall.Signal {
		switch {
		case m.isUnderWatchdog, w.pause.wasStopped[m.pid]:
			return 0
		case m.isWatchdog:
			return resumeSignal
		}
		return syscall.SIGCONT
	})
	if w.pause.isComplete {
		w.send("resumed\n")
	}
	w.pause = nil
}

func (w *watchdog) failPause(why PauseFailure) {
	w.send("pause-failed %d\n", why)
	w.kill()
}

// killPaused kills children first, because the kernel continues a stopped process group when it is orphaned.
func (w *watchdog) killPaused() {
	members := w.members()
	slices.Reverse(members)
	w.signalMembers(members, func(member) syscall.Signal { return syscall.SIGKILL })
}

// requirePause runs in the supervisor. It kills the command if the watchdog has not paused it by the deadline. It
// looks twice, because this process may have been stopped with the watchdog's message unread.
func (p *Process) requirePause() {
	for wasOverdue := false; ; {
		select {
		case <-p.done:
			return
		case <-p.clock.After(p.command.Left() + watchdogGrace):
		}
		isOverdue := p.command.Left() <= 0 && !p.isPaused.Load()
		if isOverdue && wasOverdue {
			p.Kill()
			return
		}
		wasOverdue = isOverdue
	}
}
