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
//
// A pause that is not complete in time ends with SIGTERM and SIGKILL. The work of a pass grows with the command,
// so the watchdog begins one only if it is likely to end in time, and abandons one that does not.

const (
	// pausePoll is the shortest time between two checks that everything is still stopped.
	pausePoll = 20 * time.Millisecond
	// maxEscapes is how many passes in a row may find a process that is not certain to stop.
	maxEscapes = 20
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
	// A process that has not fully stopped is stopping if each of its threads has stopped or has SIGSTOP pending.
	isStopping bool
	// A nested run's watchdog keeps running, and pauses its own descendants when asked to. Only it knows whether they may continue.
	isWatchdog, isUnderWatchdog bool
}

func (m member) describe() string { return fmt.Sprintf("process %d (%s)", m.pid, m.name) }

func processesOf(members []member) []process {
	list := make([]process, len(members))
	for i, m := range members {
		list[i] = m.process
	}
	return list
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
	graceUntil time.Duration  // see pauseGrace and bootNow
	members    []member       // as the current pass has found them
	searchTime time.Duration  // how long it took to find them
	isTracing  bool           // the current pass waits for the tracer
	last       map[int]member // by PID, as the last finished pass found them
	methods    map[int]method // by PID
	signaled   map[int]bool   // by PID: has been sent SIGSTOP
	wasStopped map[int]bool   // by PID: stopped by somebody else before the pause
	passes     int
	escapes    int           // consecutive passes that found a process that is not certain to stop
	nextPass   time.Duration // the delay before the next pass
	isComplete bool          // all descendants have stopped
	obstacle   string        // the process that the last pass could not pause
}

// pauseGrace is how long a pause may take even if the watchdog itself was late, as after a system suspend.
// The first pass stops a command about as fast as SIGKILL would.
func (w *watchdog) pauseGrace() time.Duration { return min(w.ttl/12, 250*time.Millisecond) }

// giveUpTime returns when the pause must be complete; see bootNow.
func (w *watchdog) giveUpTime() time.Duration {
	return max(untilGiveUp(w.deadline, w.ttl), w.pause.graceUntil)
}

func (w *watchdog) hasTimeForPass() bool {
	return w.pause.isComplete || bootNow()+w.pause.searchTime < w.giveUpTime()
}

// mayPause reports whether the command may be paused instead of terminated. A suspended command is not,
// because the shell would continue it.
func (w *watchdog) mayPause() bool { return w.maxPause > 0 && w.started && !w.isCommandStopped() }

func (w *watchdog) beginPause() {
	w.pause = &pause{until: math.MaxInt64, graceUntil: bootNow() + w.pauseGrace(), methods: map[int]method{}, signaled: map[int]bool{}}
	if w.isRechecking() { // a process that has stopped itself since the last pause must still be continued
		w.pause.wasStopped = w.resumption.wasStopped
	}
	if w.maxPause > 0 { // otherwise the supervisor decides, once the enclosing run has continued it
		w.pause.until = bootNow() + w.maxPause
	}
}

// checkPause makes one pass, or continues the one that waits for the tracer.
func (w *watchdog) checkPause() pauseState {
	z, began := w.pause, bootNow()
	z.nextPass = time.Millisecond
	if !w.hasTimeForPass() && z.members != nil {
		return outOfTime
	}
	if !z.isTracing && !w.findMembers() {
		return outOfTime
	}
	z.obstacle = ""
	if i := slices.IndexFunc(z.members, func(m member) bool { return m.isDenied }); i >= 0 {
		z.obstacle, z.nextPass = z.members[i].describe(), pausePoll
		return denied
	}
	wasContinued := func(m member) bool { return z.methods[m.pid] == bySignal && m.continuedSince(z.last[m.pid]) }
	if z.isComplete && slices.ContainsFunc(z.members, wasContinued) {
		return continued
	}
	seizedAny, ok := w.traceMembers(z.members)
	z.isTracing = !ok
	if z.isTracing {
		if slices.ContainsFunc(z.members, z.isUnknown) {
			z.escapes++
		}
		return z.state()
	}
	allHeld := w.holdMembers(z.members) && !seizedAny
	isQuiet := z.compare(!w.hasTime())
	z.passes++
	z.escapes++
	if allHeld {
		z.escapes = 0
	}
	if allHeld && isQuiet && !z.isComplete {
		z.isComplete = true
		w.send("paused\n")
	}
	z.nextPass = z.delay(bootNow() - began)
	return z.state()
}

// findMembers begins a pass. It returns false if the pause has run out of time.
func (w *watchdog) findMembers() bool {
	z := w.pause
	if z.members == nil {
		return w.findFirstMembers()
	}
	began, limit := bootNow(), w.giveUpTime()
	if z.isComplete {
		limit = math.MaxInt64
	}
	members, ok := w.members(limit, true)
	if ok {
		z.members, z.searchTime = members, bootNow()-began
	}
	return ok
}

// findFirstMembers does only the search that SIGTERM needs too. If that leaves no time for a second pass,
// the command gets SIGTERM as early as it would without MaxPause.
func (w *watchdog) findFirstMembers() bool {
	z, began := w.pause, bootNow()
	z.members, _ = w.members(math.MaxInt64, false)
	z.searchTime = bootNow() - began
	if z.wasStopped == nil {
		z.wasStopped = make(map[int]bool)
		for _, m := range z.members {
			z.wasStopped[m.pid] = m.stopped
		}
	}
	return w.hasTimeForPass()
}

// hasTime reports whether the pause can still afford to wait for processes to stop.
func (w *watchdog) hasTime() bool { return w.remaining() > w.ttl/5 }

func (z *pause) isUnknown(m member) bool {
	_, isKnown := z.last[m.pid]
	return !isKnown
}

func (z *pause) state() pauseState {
	switch {
	case z.escapes > maxEscapes:
		return escaping
	case z.isComplete:
		return paused
	}
	return stopping
}

// delay returns the time until the next pass, given how long this one took.
func (z *pause) delay(took time.Duration) time.Duration {
	canEscape := func(m member) bool { return m.state != stopped || z.methods[m.pid] != byTracer }
	switch {
	case !z.isComplete:
		return max(pauseAfter(z.passes), time.Millisecond)
	case z.escapes > 0:
		return pausePoll
	case slices.ContainsFunc(z.members, canEscape):
		return max(pausePoll, min(10*took, time.Second))
	}
	return time.Second
}

// compare records the members of a pass. It reports that none of them runs, and that none has changed since
// the last pass, so none can have a child that this pass missed. A traced thread needs a CPU to stop, but cannot
// execute its own code first, so a pause that is short of time does not wait for it.
func (z *pause) compare(isShortOfTime bool) (isQuiet bool) {
	found := make(map[int]member, len(z.members))
	isQuiet = z.passes > 0
	trustsTracer := isShortOfTime && z.escapes == 0
	for _, m := range z.members {
		found[m.pid] = m
		isSettled := m.state != running && m.state == z.last[m.pid].state
		isTrusted := trustsTracer && z.methods[m.pid] == byTracer
		if !isSettled && !isTrusted {
			isQuiet = false
		}
	}
	z.last = found
	return isQuiet
}

// holdMembers signals the members that the tracer does not hold. It reports whether all members were already certain to stop.
func (w *watchdog) holdMembers(members []member) (allHeld bool) {
	z, hasTime := w.pause, w.hasTime()
	nestedAreHeld := !slices.ContainsFunc(members, func(m member) bool { return m.isUnderWatchdog && m.state == running && !m.isStopping })
	needsSignal := func(m member) bool { return z.methods[m.pid] == bySignal && !m.isHeld() }
	allHeld = !slices.ContainsFunc(members, z.isUnknown) && !slices.ContainsFunc(members, needsSignal)
	// Only one thread receives a SIGSTOP for the process. The others keep running if that one is blocked, or its tracer is paused.
	w.stopThreads(members, func(m member) bool { return needsSignal(m) && (z.signaled[m.pid] || m.stopped) })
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

// traceMembers passes members to the tracer, and records the method for each. ok is false if the tracer is still busy.
func (w *watchdog) traceMembers(members []member) (seizedAny, ok bool) {
	z := w.pause
	wanted := slices.DeleteFunc(slices.Clone(members), func(m member) bool {
		isDone := z.methods[m.pid] == byTracer && m.state == stopped
		return isDone || m.isWatchdog || m.isUnderWatchdog || z.methods[m.pid] == bySignal
	})
	result, ok := w.tracer.hold(wanted, members)
	if !ok {
		return false, false
	}
	for _, m := range wanted {
		z.methods[m.pid] = byTracer
		if result.refused[m.pid] {
			z.methods[m.pid] = bySignal
			w.reportUntraced(m.describe())
		}
	}
	return result.seizedAny, true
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
	z, members := w.pause, slices.Clone(w.pause.members)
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
	w.tracer.release()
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
	members, _ := w.members(untilKill(w.deadline, w.ttl), true)
	w.signalMembers(members, func(m member) syscall.Signal {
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
	z := w.pause
	w.resume()
	if z.passes == 0 && !z.isTracing { // nothing has been stopped, and the list is fresh
		w.sendTerm(processesOf(z.members))
		return
	}
	w.awaitResumption()
	w.sendTerm(nil)
}

// awaitResumption gives the threads a moment to leave their stop. One that is still on its way out takes any signal
// for its process, and a program such as Python acts promptly only on those that its main thread receives.
func (w *watchdog) awaitResumption() {
	limit := min(bootNow()+w.pauseGrace(), w.deadline-w.ttl/8)
	for bootNow() < limit && !w.tracer.wait() {
		w.reap()
	}
	time.Sleep(min(pausePoll, limit-bootNow()))
}

func (w *watchdog) failPause(why PauseFailure) {
	w.send("pause-failed %d\n", why)
	w.kill()
}

// killPaused kills children first, because the kernel continues a stopped process group when it is orphaned.
func (w *watchdog) killPaused() {
	members := slices.Clone(w.pause.members)
	slices.Reverse(members)
	w.signalMembers(members, func(member) syscall.Signal { return syscall.SIGKILL })
}
