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

// Supervisor has taken this process's signals over. A program has one at most.
type Supervisor struct {
	signals chan os.Signal
	exits   chan os.Signal
	reaped  chan struct{} // closed when the goroutine that reaps has ended
	witness witness
}

// New takes over the signals that are meant for the command, and begins to reap
// orphans.
func New() (*Supervisor, error) {
	if self, err := os.Readlink("/proc/self"); err == nil && self != strconv.Itoa(os.Getpid()) {
		return nil, errors.New("/proc is of another PID namespace, and does not show what the command starts: mount it anew, as unshare --mount-proc does")
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("this process cannot become a subreaper: %w", err)
	}
	s := &Supervisor{signals: make(chan os.Signal, 16), exits: make(chan os.Signal, 1), reaped: make(chan struct{}), witness: witness{group: syscall.Getpgrp()}}
	signal.Notify(s.signals, catchable()...)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a reader of our warnings may go
	signal.Notify(s.exits, syscall.SIGCHLD)
	go func() {
		defer close(s.reaped)
		for range s.exits {
			s.reapChildren()
		}
	}()
	return s, nil
}

// reapChildren reaps, and keeps the helpers running: a stopped guard would neither report the
// command's exit nor pass signals on. It must not wait for a helper.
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

// Close gives the signals back.
func (s *Supervisor) Close() {
	signal.Stop(s.signals)
	signal.Stop(s.exits)
	close(s.exits)
	<-s.reaped
}

// Signals are what this process got. Until the command runs they are for this
// process; then they go to Forward.
func (s *Supervisor) Signals() <-chan os.Signal { return s.signals }

// Process is a command that runs. Methods are safe for concurrent use.
type Process struct {
	command  Command
	terminal terminal
	witness  *witness
	guard    int         // a pidfd; -1 without one
	pipes    helperPipes // to the guard
	pid      int         // the command's
	events   chan Event
	begun    chan struct{} // closed when the command is about to run
	done     chan struct{}
	result   Result
	err      error

	deadline deadlineFile
}

// Start starts a command. Its errors are of this machine: whether the command
// itself could be started is Wait's.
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
		unix.Close(p.guard) // of an earlier attempt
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
	// The command stops with its group, and this process when it has: some
	// programs put the terminal in order first, or do not stop.
	ignoreStops()
	p.Renewed()
	go p.listen()
	select {
	case <-p.begun:
	case <-p.done:
	}
	return p, nil
}

// Renewed tells the guard of a new deadline. It does not block. The clock is read
// first: if this process is stopped between the two readings, the deadline is too
// early, not too late.
func (p *Process) Renewed() {
	now := bootNow()
	left := p.command.Left()
	p.send("deadline %d\n", int64(now+left))
	p.deadline.write(left)
}

// Forward passes a signal on that this process got, unless the whole group got
// it, and with it the command.
func (p *Process) Forward(s os.Signal) {
	if sig, ok := s.(syscall.Signal); ok && !p.witness.groupGot(sig) {
		p.Signal(sig)
	}
}

// Signal sends a signal to the command and those of its descendants that are in
// its process group.
func (p *Process) Signal(sig syscall.Signal) { p.send("signal %d\n", int64(sig)) }

// Kill ends the command and all its descendants at once. If the guard does not,
// because it was stopped, this process does.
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

// guardGrace is what a guard has to kill.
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

// Suspend stops this process because the command was stopped, and returns when a
// shell has continued it, or at once if the command goes on already.
func (p *Process) Suspend(sig syscall.Signal) {
	if command, _ := readProcess(p.pid); !command.stopped {
		return
	}
	if sig == syscall.SIGSTOP { // which would stop this process though no shell could continue it
		sig = syscall.SIGTSTP
	}
	stopSelf(sig)
}

// Done is closed when Wait no longer blocks.
func (p *Process) Done() <-chan struct{} { return p.done }

// Wait returns once the command and all its descendants are dead, but those that
// Left names. Its error is a *StartError.
func (p *Process) Wait() (Result, error) {
	<-p.done
	return p.result, p.err
}

// listen reads what the guard says until it has ended.
func (p *Process) listen() {
	defer close(p.done)
	said := false
	for lines := bufio.NewScanner(p.pipes.from); lines.Scan(); {
		what, rest, _ := strings.Cut(lines.Text(), " ")
		switch what {
		case "born":
			p.pid, _ = strconv.Atoi(rest)
			p.witness.forget() // what came before is passed on, or has killed it
			p.Renewed()
			p.send("begin %d\n", 0)
			close(p.begun)
		case "stopped":
			n, _ := strconv.Atoi(rest)
			switch sig := syscall.Signal(n); {
			case sig == syscall.SIGTSTP && !shellWaits():
				p.Signal(syscall.SIGCONT)
			case sig != syscall.SIGSTOP || onTerminal() && !p.witness.groupGot(sig): // that one has stopped this process too
				p.emit(Event{Stopped: sig})
			}
		case "slow":
			p.emit(Event{Slow: rest})
		case "left":
			p.result.Left = append(p.result.Left, rest)
		case "exit":
			fmt.Sscan(rest, &p.result.Code, &p.result.Signal, &p.result.Asked, &p.result.Killed)
			said = true
		case "error":
			n, _ := strconv.Atoi(rest)
			p.err, said = &StartError{p.command.Path, syscall.Errno(n)}, true
		}
	}
	p.pipes.closePipes()
	p.witness.close()
	if !said {
		// Killed, and the kernel has killed the command for that: what that had
		// started is below this process now.
		p.result = Result{GuardDied: true, Left: p.clear()}
	}
	unix.Close(p.guard)
	p.deadline.remove()
	p.terminal.restore(p.witness.group)
}

// clear does in this process what the guard does in its own.
func (p *Process) clear() []string {
	for c := (clearing{}); ; {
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
