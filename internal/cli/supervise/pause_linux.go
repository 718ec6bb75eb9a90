//go:build !portable

package supervise

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A watchdog sends these real-time signals to the watchdogs of nested runs.
const (
	pauseSignal  = syscall.Signal(40)
	resumeSignal = syscall.Signal(41)
)

const canEverTrace = true

// notifyEnclosing relays the requests of an enclosing run's watchdog.
func notifyEnclosing(to chan<- os.Signal) { signal.Notify(to, pauseSignal, resumeSignal) }

func (*Process) commandPaused() {}

func (w *watchdog) isCommandStopped() bool {
	p, _ := readProcess(w.pid)
	return p.stopped
}

// members returns the descendants, parents first. It includes zombies, because a new one may have left a child.
// It gives up at the limit; see bootNow. Unless readsThreads is set, every process counts as running.
func (*watchdog) members(limit time.Duration, readsThreads bool) (members []member, ok bool) {
	watched := map[int]bool{} // by PID: a nested watchdog, or under one
	runs := map[int]bool{}    // by PID
	for p := range descendantsAndZombies() {
		if bootNow() >= limit {
			return nil, false
		}
		m := member{process: p, state: stopped, isWatchdog: p.runsWatchdog(), isUnderWatchdog: watched[p.parent]}
		m.isDenied = !p.zombie && syscall.Kill(p.pid, 0) == syscall.EPERM
		switch {
		case m.isWatchdog:
		case readsThreads:
			m.state = p.runState()
			m.isStopping = m.state != stopped && p.isStopping()
		default:
			m.state = running
		}
		watched[p.pid] = m.isWatchdog || m.isUnderWatchdog
		m.parentRuns, runs[p.pid] = runs[p.parent], m.state == running
		members = append(members, m)
	}
	return members, true
}

// runsWatchdog checks the name first, because reading the arguments of a process that is stuck in the kernel can block.
func (p process) runsWatchdog() bool {
	if p.name != helperName {
		return false
	}
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(p.pid) + "/cmdline")
	args := strings.Split(string(text), "\x00")
	return len(args) > 1 && args[1] == watchdogCommand
}

// threadState returns a thread's state letter, as in proc_pid_stat(5), or "?" if it cannot be read.
func (p process) threadState(thread int) string {
	stat, _ := readProcFile(fmt.Sprintf("/proc/%d/task/%d/stat", p.pid, thread))
	if at := bytes.LastIndexByte(stat, ')') + 2; at < len(stat) {
		return string(stat[at])
	}
	return "?"
}

// threadStates returns the state letters of all threads.
func (p process) threadStates() string {
	var states strings.Builder
	for _, thread := range p.threads() {
		states.WriteString(p.threadState(thread))
	}
	return cmp.Or(states.String(), "?")
}

// runState returns the state of the most active thread. A process that cannot be read counts as running.
func (p process) runState() runState {
	states := p.threadStates()
	switch {
	case strings.Trim(states, "TtZX") == "":
		return stopped
	case strings.Trim(states, "TtZXD") == "": // for example after vfork, until its stopped child execs
		return blocked
	}
	return running
}

// isStopping reports whether every thread has stopped, has exited, or has SIGSTOP or SIGKILL pending. The kernel
// takes the signal and stops the thread in one step, so reading them in this order cannot miss both.
func (p process) isStopping() bool {
	threads := p.threads()
	for _, thread := range threads {
		own, shared := p.pendingSignals(thread)
		if len(threads) == 1 {
			own |= shared
		}
		willStop := own&bit(syscall.SIGSTOP) != 0 || shared&bit(syscall.SIGKILL) != 0
		if !willStop && !strings.Contains("TtZX?", p.threadState(thread)) {
			return false
		}
	}
	return true
}

// pendingSignals returns the masks of the signals that are pending for a thread, and for its whole process.
func (p process) pendingSignals(thread int) (own, shared uint64) {
	status, _ := readProcFile(fmt.Sprintf("/proc/%d/task/%d/status", p.pid, thread))
	_, masks, _ := strings.Cut(string(status), "\nSigPnd:")
	_, _ = fmt.Sscanf(masks, "%x\nShdPnd:%x", &own, &shared) // a thread that has exited has none
	return own, shared
}

// hasPending reports whether a signal is pending for the whole process.
func (p process) hasPending(sig syscall.Signal) bool {
	_, shared := p.pendingSignals(p.pid)
	return shared&bit(sig) != 0
}

// stopThreads sends SIGSTOP to each thread of the wanted members that has not stopped.
func (*watchdog) stopThreads(members []member, want func(member) bool) {
	family := processesOf(members)
	for _, m := range members {
		if m.hasOneThread || !want(m) || !m.isIn(family) {
			continue
		}
		for _, thread := range m.threads() {
			if !strings.Contains("Tt", m.threadState(thread)) {
				_ = syscall.Tgkill(m.pid, thread, syscall.SIGSTOP) // it fails only if the thread is gone
			}
		}
	}
}

// signalMembers sends each member the signal that choose returns, unless that is 0.
func (*watchdog) signalMembers(members []member, choose func(member) syscall.Signal) {
	family := processesOf(members)
	for _, m := range members {
		if sig := choose(m); sig != 0 {
			_ = m.send(family, sig) // the next pass finds a process that did not get it
		}
	}
}
