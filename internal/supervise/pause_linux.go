//go:build !portable

package supervise

import (
	"bytes"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
)

// A guard sends these real-time signals to the guards of nested runs.
const (
	pauseSignal  = syscall.Signal(40)
	resumeSignal = syscall.Signal(41)
)

// notifyEnclosing relays the requests of an enclosing run's guard.
func notifyEnclosing(to chan<- os.Signal) { signal.Notify(to, pauseSignal, resumeSignal) }

func (*Process) commandPaused() {}

func (g *guard) isCommandStopped() bool {
	p, _ := readProcess(g.pid)
	return p.stopped
}

// members returns the descendants, parents first. It includes zombies, because a new one may have left a child.
func (*guard) members() []member {
	var members []member
	guarded := map[int]bool{} // by PID: a nested guard, or under one
	for _, p := range descendantsAndZombies() {
		m := member{process: p, state: stopped, isGuard: p.runsGuard(), isUnderGuard: guarded[p.parent]}
		if !m.isGuard {
			m.state = p.runState()
		}
		guarded[p.pid] = m.isGuard || m.isUnderGuard
		members = append(members, m)
	}
	return members
}

// runsGuard checks the name first, because reading the arguments of a process that is stuck in the kernel can block.
func (p process) runsGuard() bool {
	if p.name != "exe" { // see startSelf
		return false
	}
	text, _ := os.ReadFile("/proc/" + strconv.Itoa(p.pid) + "/cmdline")
	args := strings.Split(string(text), "\x00")
	return len(args) > 1 && args[1] == guardCommand
}

// runState returns the state of the most active thread. A process that cannot be read counts as running.
func (p process) runState() runState {
	dir := "/proc/" + strconv.Itoa(p.pid) + "/task/"
	threads, err := os.ReadDir(dir)
	if err != nil {
		return running
	}
	state := stopped
	for _, thread := range threads {
		stat, _ := os.ReadFile(dir + thread.Name() + "/stat")
		at := bytes.LastIndexByte(stat, ')') + 2
		if at >= len(stat) {
			return running
		}
		switch stat[at] {
		case 'T', 't', 'Z', 'X':
		case 'D': // for example after vfork, until its stopped child execs
			state = blocked
		default:
			return running
		}
	}
	return state
}

// signalMembers sends each member the signal that choose returns, unless that is 0.
func (*guard) signalMembers(members []member, choose func(member) syscall.Signal) {
	family := make([]process, len(members))
	for i, m := range members {
		family[i] = m.process
	}
	for _, m := range members {
		if sig := choose(m); sig != 0 {
			_ = m.send(family, sig) // the next pass finds a process that did not get it
		}
	}
}
