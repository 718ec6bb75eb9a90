package supervise

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Supervisor has taken this process's signals over. A program has one at most.
type Supervisor struct {
	signals chan os.Signal
	exits   chan os.Signal
	minder  chan struct{} // closed when the goroutine that reaps has ended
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
	s := &Supervisor{signals: make(chan os.Signal, 16), exits: make(chan os.Signal, 1), minder: make(chan struct{}), witness: witness{group: syscall.Getpgrp()}}
	signal.Notify(s.signals, heard()...)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // a reader of our warnings may go
	signal.Notify(s.exits, syscall.SIGCHLD)
	go func() {
		defer close(s.minder)
		for range s.exits {
			s.mind()
		}
	}()
	return s, nil
}

// mind reaps. A helper that was stopped goes on: a guard would neither tell that
// the command has ended nor pass signals on. A witness that was killed is replaced.
func (s *Supervisor) mind() {
	ended, _ := reap()
	for _, e := range ended {
		switch {
		case e.status.Stopped():
			syscall.Kill(e.pid, syscall.SIGCONT)
		case !e.status.Continued():
			s.witness.died(e.pid)
		}
	}
}

// Close gives the signals back.
func (s *Supervisor) Close() {
	signal.Stop(s.signals)
	signal.Stop(s.exits)
	close(s.exits)
	<-s.minder
}

// Signals are what this process got. Until the command runs they are for this
// process; then they go to Forward.
func (s *Supervisor) Signals() <-chan os.Signal { return s.signals }

// Process is a command that runs. Methods are safe for concurrent use.
type Process struct {
	command  Command
	terminal terminal
	witness  *witness
	guard    int // a descriptor of the guard
	pid      int // the command's
	events   chan Event
	begun    chan struct{} // closed when the command is about to run
	done     chan struct{}
	result   Result
	err      error

	mu sync.Mutex // of to
	to int        // the guard's pipe; -1 when closed

	deadline deadlineFile
}

// Start starts a command. Its errors are of this machine: whether the command
// itself could be started is Wait's.
func (s *Supervisor) Start(c Command) (*Process, error) {
	p := &Process{command: c, terminal: openTerminal(), witness: &s.witness,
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
	args := []string{strconv.Itoa(s.witness.group), c.TTL.String(), c.Path}
	guard, err := startGuard(append(args, c.Args...), env, &p.guard)
	if err != nil {
		s.witness.close()
		p.deadline.remove()
		return nil, &StartError{c.Path, err}
	}
	p.to = int(guard.to)
	unix.SetNonblock(p.to, true)            // a guard that was stopped holds up nobody
	unix.SetNonblock(int(guard.from), true) // for os.NewFile
	// The command stops with its group, and this process when it has: some
	// programs put the terminal in order first, or do not stop.
	ignoreStops()
	p.Renewed()
	go p.listen(os.NewFile(uintptr(guard.from), "from the guard"))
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

// send writes a line to the guard; one that does not read misses it.
func (p *Process) send(format string, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.to >= 0 {
		unix.Write(p.to, fmt.Appendf(nil, format, n))
	}
}

// Events tells what happens until Wait returns; who does not listen misses some.
func (p *Process) Events() <-chan Event { return p.events }

func (p *Process) tell(e Event) {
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

// Wait returns once the command and all its descendants are dead, but those that
// Left names. Its error is a *StartError.
func (p *Process) Wait() (Result, error) {
	<-p.done
	return p.result, p.err
}

// listen reads what the guard says until it has ended.
func (p *Process) listen(from *os.File) {
	defer close(p.done)
	defer from.Close()
	said := false
	for lines := bufio.NewScanner(from); lines.Scan(); {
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
				p.tell(Event{Stopped: sig})
			}
		case "slow":
			p.tell(Event{Slow: rest})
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
	p.mu.Lock()
	unix.Close(p.to)
	p.to = -1
	p.mu.Unlock()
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
			p.tell(Event{Slow: slow})
		}
		time.Sleep(pause)
	}
}

// pipes makes two pipes: theirs is what a child reads from and writes to, ours
// what this process does, at the same places. A child inherits descriptors by
// number, so that those the user has opened stay where they are.
func pipes() (theirs, ours [2]int, err error) {
	var down, up [2]int
	if err := unix.Pipe2(down[:], unix.O_CLOEXEC); err != nil {
		return theirs, ours, err
	}
	if err := unix.Pipe2(up[:], unix.O_CLOEXEC); err != nil {
		closeAll(down[:])
		return theirs, ours, err
	}
	theirs, ours = [2]int{down[0], up[1]}, [2]int{up[0], down[1]}
	for _, fd := range theirs {
		unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0)
	}
	return theirs, ours, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

// ready is the first that a guard writes.
const ready = "ready\n"

// guardPipes are this process's ends.
type guardPipes struct{ from, to pipe }

// startGuard starts the guard in a process group of its own, and returns when it
// is ready. A signal to this process's group may kill it before it has left that:
// it is then started again.
func startGuard(args, env []string, pidfd *int) (guardPipes, error) {
	for tries := 1; ; tries++ {
		theirs, ours, err := pipes()
		if err != nil {
			return guardPipes{}, err
		}
		all := append([]string{guardCommand, strconv.Itoa(theirs[0]), strconv.Itoa(theirs[1])}, args...)
		_, err = startSelf(all, env, &syscall.SysProcAttr{Setpgid: true, PidFD: pidfd})
		closeAll(theirs[:])
		g := guardPipes{from: pipe(ours[0]), to: pipe(ours[1])}
		if err == nil {
			if _, err = io.ReadFull(g.from, make([]byte, len(ready))); err == nil {
				return g, nil
			}
			unix.Close(*pidfd)
		}
		closeAll(ours[:])
		if tries == 10 || err != io.EOF {
			return guardPipes{}, fmt.Errorf("its supervision does not start: %w", err)
		}
	}
}

// startSelf starts the file that runs, though another may be at its path by now.
func startSelf(args, env []string, sys *syscall.SysProcAttr) (pid int, err error) {
	attr := &syscall.ProcAttr{Env: env, Files: []uintptr{0, 1, 2}, Sys: sys}
	args = append([]string{os.Args[0]}, args...)
	pid, err = syscall.ForkExec("/proc/self/exe", args, attr)
	if err == syscall.ENOENT { // no /proc
		if self, pathErr := os.Executable(); pathErr == nil {
			pid, err = syscall.ForkExec(self, args, attr)
		}
	}
	runtime.KeepAlive(attr)
	return pid, err
}

// onTerminal tells whether this process has one, and so a shell that may wait for
// its group.
func onTerminal() bool {
	file, err := os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err == nil {
		file.Close()
	}
	return err == nil
}

// shellWaits tells whether somebody could continue this process's group. In any other
// group Ctrl-Z does nothing; the command's has a parent outside, the guard, and is stopped.
func shellWaits() bool {
	group := syscall.Getpgrp()
	session, _ := unix.Getsid(0)
	for pid := os.Getppid(); ; {
		p, ok := readProcess(pid)
		if !ok || p.group != group {
			return ok && p.session == session
		}
		pid = p.parent
	}
}

// terminal is the controlling one, if this process is in its foreground.
type terminal struct {
	file *os.File
}

func openTerminal() terminal {
	file, err := os.OpenFile("/dev/tty", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return terminal{}
	}
	if group, err := unix.IoctlGetInt(int(file.Fd()), unix.TIOCGPGRP); err != nil || group != syscall.Getpgrp() {
		file.Close()
		return terminal{}
	}
	return terminal{file}
}

// restore gives the foreground back to this process's group if it is a dead
// group's: a shell that the command had started, say, and that was killed.
func (t terminal) restore(own int) {
	if t.file == nil {
		return
	}
	defer t.file.Close()
	group, err := unix.IoctlGetInt(int(t.file.Fd()), unix.TIOCGPGRP)
	if err == nil && group != own && syscall.Kill(-group, 0) == syscall.ESRCH {
		unix.IoctlSetPointerInt(int(t.file.Fd()), unix.TIOCSPGRP, own)
	}
}
