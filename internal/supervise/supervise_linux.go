package supervise

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Supervisor owns this process's signal handling. A program may have at most one.
type Supervisor struct {
	signals chan os.Signal
	exits   chan os.Signal
	reaped  chan struct{} // closed when the reaper goroutine has exited
	witness witness
}

// New takes over the signals that are meant for the command and starts reaping orphans.
func New() (*Supervisor, error) {
	if self, err := os.Readlink("/proc/self"); err == nil && self != strconv.Itoa(os.Getpid()) {
		return nil, errors.New("/proc belongs to another PID namespace and does not show the command's processes: remount it, for example with unshare --mount-proc")
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("cannot become a subreaper: %w", err)
	}
	s := &Supervisor{signals: make(chan os.Signal, 16), exits: make(chan os.Signal, 1), reaped: make(chan struct{}), witness: witness{group: syscall.Getpgrp()}}
	signal.Notify(s.signals, catchable()...)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // the reader of our warnings may exit
	signal.Notify(s.exits, syscall.SIGCHLD)
	go func() {
		defer close(s.reaped)
		for range s.exits {
			s.reapChildren()
		}
	}()
	return s, nil
}

// reapChildren reaps children and keeps the helpers running, because a stopped guard would neither
// report the command's exit nor forward signals. It must not block on a helper.
func (s *Supervisor) reapChildren() {
	ended, _ := reap()
	for _, e := range ended {
		switch {
		case e.status.Stopped():
			s.witness.noteStop(e.pid)
			syscall.Kill(e.pid, syscall.SIGCONT)
		case !e.status.Continued():
			go s.witness.replace(e.pid)
		}
	}
}

// Close stops handling signals and reaping orphans.
func (s *Supervisor) Close() {
	signal.Stop(s.signals)
	signal.Stop(s.exits)
	close(s.exits)
	<-s.reaped
}

// Signals returns the signals that this process receives. The caller handles them itself until
// the command starts, and passes them to Forward afterward.
func (s *Supervisor) Signals() <-chan os.Signal { return s.signals }

// Process is a running command. Its methods are safe for concurrent use.
type Process struct {
	command  Command
	terminal terminal
	witness  *witness
	guard    int         // the guard's pidfd, or -1
	pipes    helperPipes // to the guard
	pid      int         // the command's PID
	events   chan Event
	begun    chan struct{} // closed when the command is about to run
	done     chan struct{}
	result   Result
	err      error

	deadline deadlineFile
}

// Start starts a command. It fails only if the supervision cannot be set up. If the command itself
// cannot be executed, Wait returns the error.
func (s *Supervisor) Start(c Command) (*Process, error) {
	p := &Process{command: c, terminal: openTerminal(), witness: &s.witness, guard: -1,
		events: make(chan Event, 16), begun: make(chan struct{}), done: make(chan struct{})}
	s.witness.mu.Lock()
	err := s.witness.start()
	s.witness.mu.Unlock()
	if err != nil {
		return nil, &StartError{c.Path, err}
	}
	env := slices.Clip(c.Env)
	if p.deadline.write(c.Left()) {
		env = append(env, DeadlineFile+"="+p.deadline.path)
	} else {
		p.deadline.remove()
	}
	p.pipes, err = startHelper(func(in, out int) error {
		unix.Close(p.guard) // left over from an earlier attempt
		p.guard = -1
		argv := []string{os.Args[0], guardCommand, strconv.Itoa(in), strconv.Itoa(out), strconv.Itoa(s.witness.group), c.TTL.String(), c.Path}
		_, err := startSelf(append(argv, c.Args...), env, stdio, &syscall.SysProcAttr{Setpgid: true, PidFD: &p.guard})
		return err
	})
	if err != nil {
		unix.Close(p.guard)
		s.witness.close()
		p.deadline.remove()
		return nil, &StartError{c.Path, err}
	}
	// A terminal stop reaches the command through its group. This process stops only after the
	// command has, because some programs restore the terminal first or do not stop at all.
	ignoreStops()
	p.Renewed()
	go p.listen()
	select {
	case <-p.begun:
	case <-p.done:
	}
	return p, nil
}

// Renewed sends the new deadline to the guard without blocking. It reads the clock before the
// remaining time, so that a pause between the two makes the deadline early rather than late.
func (p *Process) Renewed() {
	now := bootNow()
	left := p.command.Left()
	p.send("deadline %d\n", int64(now+left))
	p.deadline.write(left)
}

// Forward sends the command a signal that this process received. It skips signals that were sent
// to the whole process group, because the command has already received those.
func (p *Process) Forward(s os.Signal) {
	if sig, ok := s.(syscall.Signal); ok && !p.witness.groupReceived(sig) {
		p.Signal(sig)
	}
}

// Signal sends a signal to the command and those of its descendants that are in
// its process group.
func (p *Process) Signal(sig syscall.Signal) { p.send("signal %d\n", int64(sig)) }

// Kill immediately kills the command and all its descendants. If the guard does not act, for
// example because it is stopped, this process takes over.
func (p *Process) Kill() {
	go func() {
		select {
		case <-p.done:
		case <-time.After(guardGrace):
			unix.PidfdSendSignal(p.guard, syscall.SIGKILL, nil, 0)
		}
	}()
	p.send("kill %d\n", 0)
}

// guardGrace is how long Kill waits for the guard before killing the guard too.
const guardGrace = 500 * time.Millisecond

// send writes a line to the guard. It drops the line if the pipe is full, where File.Write
// would wait for a stopped guard.
func (p *Process) send(format string, n int64) {
	if conn, err := p.pipes.to.SyscallConn(); err == nil {
		conn.Control(func(fd uintptr) { unix.Write(int(fd), fmt.Appendf(nil, format, n)) })
	}
}

// Events reports events until Wait returns. Events are dropped when the buffer is full.
func (p *Process) Events() <-chan Event { return p.events }

func (p *Process) emit(e Event) {
	select {
	case p.events <- e:
	default:
	}
}

// Suspend stops this process after the command has stopped, and returns when a shell resumes it.
// It returns immediately if the command is already running again.
func (p *Process) Suspend(sig syscall.Signal) {
	if command, _ := readProcess(p.pid); !command.stopped {
		return
	}
	if sig == syscall.SIGSTOP { // SIGSTOP would stop this process even if no shell could resume it
		sig = syscall.SIGTSTP
	}
	stopSelf(sig)
}

// Done is closed when Wait no longer blocks.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait returns once the command and all its descendants are dead, except those in Result.Left.
// A non-nil error is a *StartError.
func (p *Process) Wait() (Result, error) {
	<-p.done
	return p.result, p.err
}

// listen handles the guard's messages until the guard exits.
func (p *Process) listen() {
	defer close(p.done)
	reported := false
	for lines := bufio.NewScanner(p.pipes.from); lines.Scan(); {
		what, rest, _ := strings.Cut(lines.Text(), " ")
		switch what {
		case "born":
			p.pid, _ = strconv.Atoi(rest)
			p.witness.forget() // the command missed earlier signals or died of them, so forward those
			p.Renewed()
			p.send("begin %d\n", 0)
			close(p.begun)
		case "stopped":
			n, _ := strconv.Atoi(rest)
			switch sig := syscall.Signal(n); {
			case sig == syscall.SIGTSTP && !shellCanResume():
				p.Signal(syscall.SIGCONT)
			case sig != syscall.SIGSTOP || onTerminal() && !p.witness.groupReceived(sig): // a SIGSTOP to the group has already stopped this process
				p.emit(Event{Stopped: sig})
			}
		case "slow":
			p.emit(Event{Slow: rest})
		case "left":
			p.result.Left = append(p.result.Left, rest)
		case "exit":
			fmt.Sscan(rest, &p.result.Code, &p.result.Signal, &p.result.Asked, &p.result.Killed)
			reported = true
		case "error":
			n, _ := strconv.Atoi(rest)
			p.err, reported = &StartError{p.command.Path, syscall.Errno(n)}, true
		}
	}
	p.pipes.closePipes()
	p.witness.close()
	if !reported {
		// The guard was killed, so the kernel has killed the command. This process has inherited
		// the command's descendants.
		p.result = Result{GuardDied: true, Left: p.killDescendants()}
	}
	unix.Close(p.guard)
	p.deadline.remove()
	p.terminal.restore(p.witness.group)
}

// killDescendants does the guard's cleanup in this process, and returns the survivors.
func (p *Process) killDescendants() []string {
	for c := (sweeper{}); ; {
		_, none := reap()
		done, left, slow, pause := c.pass(none, p.command.Left() <= 0)
		if done {
			return left
		}
		if slow != "" {
			p.emit(Event{Slow: slow})
		}
		time.Sleep(pause)
	}
}
