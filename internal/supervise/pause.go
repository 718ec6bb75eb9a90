//go:build linux || darwin

package supervise

import (
	"fmt"
	"math"
	"slices"
	"syscall"
	"time"
)

// With Command.MaxPause, the watchdog pauses the command and its descendants instead of terminating them, and
// resumes them once the deadline is far enough away again. The tracer holds every process that it can, and the
// others get SIGSTOP. A fork can outrun both, so the watchdog makes passes until one finds nothing that runs and
// nothing new. It then polls often if anybody could undo a SIGSTOP, or a blocked fork could still finish.

const (
	// pausePoll is the shortest time between two checks that everything is still stopped.
	pausePoll = 20 * time.Millisecond
	// minStopPasses gives processes a chance to stop even if the watchdog itself was late.
	minStopPasses = 20
	// recheckTime is how long after a pause with SIGSTOP the watchdog continues processes that stop again.
	recheckTime = 5 * time.Second
)

// runState says whether a process can execute its own code.
type runState int

const (
	running runState = iota + 1
	blocked          // in the kernel, where nothing can interrupt it; a pending stop takes effect before it returns
	stopped          // or dead
)

// member is a descendant during a pause.
type member struct {
	process
	state      runState
	parentRuns bool // its parent is a member that would see it stop
	isDenied   bool // the watchdog may not signal it
	// A process that has not fully stopped is stopping if SIGSTOP is pending, or one of its threads has stopped.
	isStopping bool
	// A nested run's watchdog keeps running, and pauses its own descendants when asked to. Only it knows whether they may continue.
	isWatchdog, isUnderWatchdog bool
}

func (m member) describe() string { return fmt.Sprintf("process %d (%s)", m.pid, m.name) }

// isHeld reports whether SIGSTOP has taken effect, or is certain to.
func (m member) isHeld() bool { return m.state == stopped || m.isStopping }

// continuedSince reports whether the member has received SIGCONT since an earlier pass found it as before.
func (m member) continuedSince(before member) bool {
	if before.state == stopped {
		return m.state != stopped
	}
	return before.isStopping && !m.isHeld()
}

// method is how the watchdog pauses a process.
type method int

const (
	undecided method = iota
	byTracer
	bySignal
)

// pause is the watchdog's state from the first pass until the command resumes.
type pause struct {
	until      time.Duration  // when the command is killed; see bootNow
	last       map[int]member // by PID, as the last pass found them
	methods    map[int]method // by PID
	signaled   map[int]bool   // by PID: has been sent SIGSTOP
	wasStopped map[int]bool   // by PID: stopped by somebody else before the pause
	passes     int
	nextPass   time.Duration // the delay before the next pass
	isComplete bool          // all descendants have stopped
	obstacle   string        // the process that the last pass could not pause
}

// mayPause reports whether the command may be paused instead of terminated. A suspended command is not,
// because the shell would continue it.
func (w *watchdog) mayPause() bool { return w.maxPause > 0 && w.started && !w.isCommandStopped() }

func (w *watchdog) beginPause() {
	w.pause = &pause{until: math.MaxInt64, methods: map[int]method{}, signaled: map[int]bool{}}
	if w.isRechecking() { // a process that has stopped itself since the last pause must still be continued
		w.pause.wasStopped = w.resumption.wasStopped
	}
	if w.maxPause > 0 { // otherwise the supervisor decides, once the enclosing run has continued it
		w.pause.until = bootNow() + w.maxPause
	}
}

// checkPause makes one pass.
func (w *watchdog) checkPause() pauseState {
	z, began := w.pause, bootNow()
	members := w.members()
	if i := slices.IndexFunc(members, func(m member) bool { return m.isDenied }); i >= 0 {
		z.obstacle, z.nextPass = members[i].describe(), pausePoll
		return denied
	}
	z.obstacle = ""
	if z.wasStopped == nil {
		z.wasStopped = make(map[int]bool)
		for _, m := range members {
			z.wasStopped[m.pid] = m.stopped
		}
	}
	allHeld := w.holdMembers(members)
	isQuiet, wasContinued := z.compare(members)
	if allHeld && isQuiet && !z.isComplete {
		z.isComplete = true
		w.send("paused\n")
	}
	z.passes++
	z.nextPass = max(pauseAfter(z.passes), time.Millisecond)
	switch {
	case wasContinued:
		return continued
	case z.isComplete:
		z.nextPass = time.Second
		canEscape := func(m member) bool { return m.state != stopped || z.methods[m.pid] != byTracer }
		if slices.ContainsFunc(members, canEscape) {
			z.nextPass = max(pausePoll, min(10*(bootNow()-began), time.Second))
		}
		return paused
	case !allHeld && z.passes > minStopPasses:
		return escaping
	}
	return stopping
}

// compare records the members of a pass. isQuiet reports that none of them runs, and that none has changed since
// the last pass, so none can have a child that this pass missed.
func (z *pause) compare(members []member) (isQuiet, wasContinued bool) {
	found := make(map[int]member, len(members))
	isQuiet = z.passes > 0
	for _, m := range members {
		before := z.last[m.pid]
		found[m.pid] = m
		if m.state == running || m.state != before.state {
			isQuiet = false
		}
		if z.isComplete && z.methods[m.pid] == bySignal && m.continuedSince(before) {
			wasContinued = true
		}
	}
	z.last = found
	return isQuiet, wasContinued
}

// holdMembers pauses the members that need it. It reports whether all of them were already certain to stop.
func (w *watchdog) holdMembers(members []member) (allHeld bool) {
	z := w.pause
	allHeld = w.traceMembers(members)
	hasTime := w.remaining() > w.ttl/5
	nestedAreHeld := !slices.ContainsFunc(members, func(m member) bool { return m.isUnderWatchdog && m.state == running && !m.isStopping })
	for _, m := range members {
		_, isKnown := z.last[m.pid]
		if !isKnown || (z.methods[m.pid] == bySignal && !m.isHeld()) {
			allHeld = false
		}
	}
	w.signalMembers(members, func(m member) syscall.Signal {
		switch {
		case m.isWatchdog && !m.isUnderWatchdog && (!z.isComplete || !nestedAreHeld):
			return pauseSignal
		case z.methods[m.pid] != bySignal, m.stopped:
		case m.parentRuns && hasTime: // a shell with job control would give up on it
		case m.state != stopped, !z.signaled[m.pid]: // another tracer may have stopped it only for a moment
			z.signaled[m.pid] = true
			return syscall.SIGSTOP
		}
		return 0
	})
	return allHeld && nestedAreHeld
}

// traceMembers passes members to the tracer, and records the method for each. It reports whether the tracer had nothing left to do.
func (w *watchdog) traceMembers(members []member) bool {
	z := w.pause
	wanted := slices.DeleteFunc(slices.Clone(members), func(m member) bool {
		isDone := z.methods[m.pid] == byTracer && m.state == stopped
		return isDone || m.isWatchdog || m.isUnderWatchdog || z.methods[m.pid] == bySignal
	})
	result, ok := w.tracer.hold(wanted, members)
	if !ok {
		return false
	}
	for _, m := range wanted {
		z.methods[m.pid] = byTracer
		if result.refused[m.pid] {
			z.methods[m.pid] = bySignal
			w.reportUntraced(m.describe())
		}
	}
	return !result.seizedAny
}

// traceResult is what the tracer has done in one pass.
type traceResult struct {
	seizedAny bool
	refused   map[int]bool // by PID: cannot be traced
}

// reportUntraced tells the supervisor about the first process that needs SIGSTOP.
func (w *watchdog) reportUntraced(what string) {
	if !w.reportedUntraced {
		w.reportedUntraced = true
		w.send("untraced %q\n", what)
	}
}

// resumption is the watchdog's state from the end of a pause until all descendants certainly run again.
type resumption struct {
	recheckUntil         time.Duration // see bootNow; 0 if no process got SIGSTOP
	wasStopped, signaled map[int]bool  // see pause
}

// resume ends the pause. Children get SIGCONT first, so that their parents are unlikely to see them stopped.
func (w *watchdog) resume() {
	z, members := w.pause, w.members()
	w.pause, w.resumption = nil, &resumption{wasStopped: z.wasStopped, signaled: z.signaled}
	slices.Reverse(members)
	w.signalMembers(members, func(m member) syscall.Signal {
		switch {
		case m.isWatchdog && !m.isUnderWatchdog:
			return resumeSignal
		case z.wasStopped[m.pid]:
		case z.methods[m.pid] == bySignal:
			w.resumption.recheckUntil = bootNow() + recheckTime
			return syscall.SIGCONT
		case z.methods[m.pid] == byTracer && m.hasPending(syscall.SIGTSTP): // discard a Ctrl-Z, or the job would lose its lock now
			return syscall.SIGCONT
		}
		return 0
	})
	w.checkResumption()
}

// checkResumption releases the threads that were blocked in the kernel until now. It also continues processes that
// have stopped again: script and su stop themselves when they learn that their child got SIGSTOP.
func (w *watchdog) checkResumption() {
	allReleased := w.tracer.release()
	if !w.isRechecking() {
		if allReleased {
			w.resumption = nil
		}
		return
	}
	w.signalMembers(w.members(), func(m member) syscall.Signal {
		isStopped := m.stopped || (m.state == stopped && w.resumption.signaled[m.pid]) // under another tracer, all stops look alike
		if isStopped && !m.isUnderWatchdog && !w.resumption.wasStopped[m.pid] {
			return syscall.SIGCONT
		}
		return 0
	})
}

func (w *watchdog) isRechecking() bool {
	return w.resumption != nil && bootNow() < w.resumption.recheckUntil
}

// giveUpPause treats the command as if it had no MaxPause.
func (w *watchdog) giveUpPause() {
	if !w.sentTerm {
		w.send("unpausable %q\n", w.pause.obstacle)
	}
	w.isEnclosed = false
	w.resume()
	w.sendTerm()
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
