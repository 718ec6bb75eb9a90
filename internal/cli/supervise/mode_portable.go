//go:build darwin || (linux && portable)

package supervise

import (
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// control is the supervisor's state that is specific to the portable mode.
//
// Only one process group can use the terminal at a time. A run that is a shell's whole job lends it
// to the command from the start. Any other run, such as one in a script or a pipeline, leaves it to
// its own group until the command is stopped for using it, so that Ctrl-C reaches that whole group.
type control struct {
	watchdog atomic.Int64 // the watchdog's PID, or 0
	alias    alias        // the watchdog's executable

	mu         sync.Mutex
	group      int  // the command's process group, or 0 if the command is not running
	lent       bool // the command has the terminal
	paused     bool // SIGSTOP has stopped the command, and its sender may have continued it since
	suspended  bool // this process must stop, because the command has
	gotSIGTSTP bool // this process has received SIGTSTP, and no SIGCONT since
}

func (*control) init() error { return nil }

func (*control) close() {}

// startSelf starts the executable at this program's path.
func startSelf(argv, env []string, files []uintptr, sys *syscall.SysProcAttr) (pid int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	return syscall.ForkExec(self, argv, &syscall.ProcAttr{Env: env, Files: files, Sys: sys})
}

// prepare returns 0, which gives the command its own process group.
func (*control) prepare() (group int, err error) { return 0, nil }

func (*control) noteChild(childStatus) {}

func (c *control) startWatchdog(argv, env []string) error {
	attr := &syscall.ProcAttr{Env: env, Files: stdio, Sys: &syscall.SysProcAttr{Setpgid: true}}
	pid, err := syscall.ForkExec(c.alias.create(), argv, attr)
	if err != nil { // the temporary directory is unusable, or mounted noexec
		pid, err = startSelf(argv, env, stdio, attr.Sys)
	}
	c.watchdog.Store(int64(pid))
	return err
}

func (c *control) killWatchdog() {
	if pid := c.watchdog.Load(); pid != 0 {
		syscall.Kill(int(pid), syscall.SIGKILL)
	}
}

func (c *control) watchdogExited() {
	c.watchdog.Store(0)
	c.alias.remove()
}

// handleStops forwards Ctrl-Z, and lets this process use the terminal from the background.
func (s *Supervisor) handleStops() {
	signal.Notify(s.signals, syscall.SIGTSTP)
	signal.Ignore(syscall.SIGTTOU)
}

func (p *Process) commandBorn() {
	p.alias.remove() // the watchdog has started the command's process from it
	p.mu.Lock()
	defer p.mu.Unlock()
	p.group = p.pid
	if interactive() {
		p.lendTerminal()
	}
}

// interactive reports whether this process leads the foreground process group, and has the terminal
// as its standard input and output.
func interactive() bool {
	for fd := range 2 {
		if group, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || group != os.Getpid() {
			return false
		}
	}
	return true
}

// lendTerminal puts the command in the foreground. The caller holds mu.
func (c *control) lendTerminal() {
	if c.group != 0 {
		signal.Ignore(syscall.SIGTTIN) // the whole group receives it when a pager in the pipeline reads
		setForeground(c.group)
		c.lent = true
	}
}

// takeTerminal undoes lendTerminal, unless a shell has taken the terminal since. The caller holds mu.
func (c *control) takeTerminal() {
	if c.lent && inForeground(c.group) {
		setForeground(syscall.Getpgrp())
	} else if c.lent {
		reclaimTerminal()
	}
	c.lent = false
}

func (p *Process) commandStopped(sig syscall.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = false
	wantsTerminal := sig == syscall.SIGTTIN || sig == syscall.SIGTTOU
	switch {
	case wantsTerminal && (inForeground(syscall.Getpgrp()) || inForeground(p.group)):
		p.lendTerminal()
		p.Signal(syscall.SIGCONT)
	case !shellCanResume():
		if sig == syscall.SIGTSTP {
			p.Signal(syscall.SIGCONT)
		}
	// A nested run answers Ctrl-Z with SIGSTOP, and leaves the terminal with its own command.
	case sig != syscall.SIGSTOP || p.gotSIGTSTP || p.lent && !inForeground(p.group):
		p.requestSuspend(sig)
	default:
		// Keep renewing, because the sender of the SIGSTOP would continue only the command. Taking
		// the terminal lets the user suspend the run with Ctrl-Z.
		p.paused = true
		p.takeTerminal()
	}
}

// requestSuspend emits the event that leads to Suspend. The caller holds mu.
func (p *Process) requestSuspend(sig syscall.Signal) {
	p.suspended = true
	p.emit(Event{Stopped: sig})
}

// shellCanResume reports whether a shell could resume this process's group. It assumes that on a
// terminal, every group but the session leader's is a shell's job.
func shellCanResume() bool {
	session, _ := unix.Getsid(0)
	return session != syscall.Getpgrp() && OnTerminal()
}

// Forward sends the command a signal that this process received.
func (p *Process) Forward(s os.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch s {
	case syscall.SIGTSTP:
		p.gotSIGTSTP = true
		if p.paused {
			p.requestSuspend(syscall.SIGTSTP)
		}
	case syscall.SIGCONT:
		p.paused, p.suspended, p.gotSIGTSTP = false, false, false
		if interactive() || p.lent && inForeground(syscall.Getpgrp()) {
			p.lendTerminal()
		} else if !inForeground(p.group) {
			p.lent = false
		}
	}
	if sig, ok := s.(syscall.Signal); ok {
		p.Signal(sig)
	}
}

// Suspend stops this process's group after the command has stopped, unless the command is already
// running again. When a shell resumes the group, Forward resumes the command. Suspend mostly uses
// SIGSTOP, because Go cannot restore the default action of a signal that it has caught or ignored.
func (p *Process) Suspend(sig syscall.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.suspended:
	case p.gotSIGTSTP: // Ctrl-Z has reached the group, and other runs in it must still forward it
		syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	case (sig == syscall.SIGTTIN || sig == syscall.SIGTTOU) && !signal.Ignored(syscall.SIGTTIN):
		syscall.Kill(0, syscall.SIGTTIN) // an enclosing run responds by lending the terminal
	default:
		syscall.Kill(0, syscall.SIGSTOP)
	}
}

func (p *Process) restoreTerminal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	lent := p.lent
	p.takeTerminal()
	p.group, p.paused, p.suspended = 0, false, false
	if lent && inForeground(syscall.Getpgrp()) {
		syscall.Kill(0, syscall.SIGCONT) // a pager in the pipeline may be stopped for using the terminal
	}
}
