//go:build linux || darwin

package supervise

import (
	"math"
	"slices"
	"syscall"
	"time"
)

// With Command.MaxPause, the guard stops the command and its descendants instead of terminating them, and
// continues them once the deadline is far enough away again. A fork can outrun SIGSTOP, so the guard makes
// passes until one finds nothing that runs and nothing new. It then keeps polling, because anybody can send SIGCONT.

const (
	// pausePoll is the shortest time between two checks that everything is still stopped.
	pausePoll = 20 * time.Millisecond
	// minStopPasses gives processes a chance to stop even if the guard itself was late.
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
	// A nested run's guard keeps running, and pauses its own descendants when asked to. Only it knows whether they may continue.
	isGuard, isUnderGuard bool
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

// pause is the guard's state from the first SIGSTOP until the command continues.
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
func (g *guard) canPause() bool {
	if g.maxPause == 0 || !g.started || g.sentTerm {
		return false
	}
	return !g.isCommandStopped()
}

// beginPause begins a pause, unless one has begun. It signals at once, because forks make each further walk longer.
func (g *guard) beginPause() {
	if g.pause != nil {
		return
	}
	g.pause = &pause{until: math.MaxInt64, wasStopped: map[int]bool{}}
	if g.maxPause > 0 { // otherwise the supervisor decides, once the enclosing run has continued it
		g.pause.until = bootNow() + g.maxPause
	}
	members := g.members()
	for _, m := range members {
		g.pause.wasStopped[m.pid] = m.stopped
	}
	g.signalMembers(members, stopSignal)
}

// checkPause makes one pass, and then continues or kills the command if it is time to.
func (g *guard) checkPause() {
	z := g.pause
	began := bootNow()
	isQuiet, wasContinued := g.stopMembers()
	if isQuiet && !z.isComplete {
		z.isComplete = true
		g.send("paused\n")
	}
	z.passes++
	z.nextPass = max(pauseAfter(z.passes), time.Millisecond)
	if z.isComplete {
		z.nextPass = max(pausePoll, min(10*(bootNow()-began), time.Second))
	}
	isTooLate := untilKill(g.remaining(), g.ttl) <= 0 && z.passes > minStopPasses
	switch {
	case wasContinued:
		g.failPause(PauseContinued)
	case bootNow() >= z.until:
		g.failPause(PauseTimedOut)
	case untilTerm(g.remaining(), g.ttl) > 0 && !z.isEnclosed:
		g.resume()
	case !z.isComplete && isTooLate:
		g.failPause(PauseIncomplete)
	}
}

// stopMembers sends SIGSTOP to the descendants that have not stopped. isQuiet reports that none of them runs,
// and that none has changed since the last pass, so none can have a child that this pass missed.
func (g *guard) stopMembers() (isQuiet, wasContinued bool) {
	z, members := g.pause, g.members()
	found := make(map[int]member, len(members))
	isQuiet = z.passes > 0
	allHeld := true
	for _, m := range members {
		before := z.last[m.pid]
		found[m.pid] = m
		if m.state == running || m.state != before.state {
			isQuiet = false
		}
		if z.isComplete && m.continuedSince(before) && !m.isUnderGuard {
			wasContinued = true
		}
		allHeld = allHeld && m.isHeld()
	}
	z.last = found
	if !isQuiet || !allHeld {
		g.signalMembers(members, stopSignal)
	}
	return isQuiet, wasContinued
}

// stopSignal returns the signal that pauses a member, or 0 if it needs none.
func stopSignal(m member) syscall.Signal {
	switch {
	case m.isUnderGuard:
	case m.isGuard:
		return pauseSignal
	case m.state != stopped:
		return syscall.SIGSTOP
	}
	return 0
}

// resume ends the pause. Children continue first, so that no parent sees them stopped.
func (g *guard) resume() {
	members := g.members()
	slices.Reverse(members)
	g.signalMembers(members, func(m member) syscall.Signal {
		switch {
		case m.isUnderGuard, g.pause.wasStopped[m.pid]:
			return 0
		case m.isGuard:
			return resumeSignal
		}
		return syscall.SIGCONT
	})
	if g.pause.isComplete {
		g.send("resumed\n")
	}
	g.pause = nil
}

func (g *guard) failPause(why PauseFailure) {
	g.send("pause-failed %d\n", why)
	g.kill()
}

// killPaused kills children first, because the kernel continues a stopped process group when it is orphaned.
func (g *guard) killPaused() {
	members := g.members()
	slices.Reverse(members)
	g.signalMembers(members, func(member) syscall.Signal { return syscall.SIGKILL })
}

// requirePause runs in the supervisor. It kills the command if the guard has not paused it by the deadline. It
// looks twice, because this process may have been stopped with the guard's message unread.
func (p *Process) requirePause() {
	for wasOverdue := false; ; {
		select {
		case <-p.done:
			return
		case <-p.clock.After(p.command.Left() + guardGrace):
		}
		isOverdue := p.command.Left() <= 0 && !p.isPaused.Load()
		if isOverdue && wasOverdue {
			p.Kill()
			return
		}
		wasOverdue = isOverdue
	}
}
