//go:build linux || darwin

package supervise

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// watchdog is the state of the watchdog process. Only one goroutine uses it.
//
// The watchdog and the supervisor exchange lines over two pipes. The supervisor sends "deadline NS"
// (see bootNow), "max-pause NS", "begin LINGER", "signal N" and "kill 0". The watchdog sends "stopped SIGNAL",
// "paused", "resumed", "pause-failed N", "leftovers QUOTED", "slow PROCESS", "left PROCESS" and finally
// "exit CODE SIGNAL ASKED KILLED".
// The command's process sends "born PID" once it has joined its group, and then waits for "begin".
// It sends "error ERRNO" if the command cannot run.
type watchdog struct {
	ttl            time.Duration
	deadline       time.Duration  // see bootNow
	linger         time.Duration  // see Command.Linger
	maxPause       time.Duration  // see Command.MaxPause
	enclosing      chan os.Signal // requests from an enclosing run's watchdog
	from           pipe
	partial        []byte // an incomplete line from the supervisor
	supervisorGone bool   // the supervisor is gone
	to             *os.File
	group          int // the command's process group

	pid       int
	begin     int // a socket: writing starts the command, and EOF shows that it has started
	started   bool
	pause     *pause // nil unless the command is paused
	status    syscall.WaitStatus
	exited    bool
	exitedAt  time.Duration // see bootNow
	childless bool          // the watchdog has no children left
	sentTerm  bool          // the watchdog has sent SIGTERM
	killed    bool
	sweeper   *sweeper // non-nil once all descendants must be killed
}

// watchdogMain runs the watchdog process. The arguments are the input and output descriptors, the
// command's process group or 0 for a new one, the TTL, the program's path and its arguments.
func watchdogMain(args []string) int {
	// The command's parent-death signal is tied to the thread that starts it, so that thread
	// must live as long as the process.
	runtime.LockOSThread()
	if len(args) < 6 {
		return 2
	}
	var in, out, group int
	if n, _ := fmt.Sscan(strings.Join(args[:3], " "), &in, &out, &group); n != 3 {
		return 2
	}
	ttl, err := time.ParseDuration(args[3])
	if err != nil {
		return 2
	}
	syscall.CloseOnExec(in)
	// Catch and discard signals, because the supervisor forwards them. If the watchdog ignored them,
	// the command would inherit that.
	signal.Notify(make(chan os.Signal, 1), append(catchable(), syscall.SIGPIPE)...)
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	if err := adoptOrphans(); err != nil {
		return 1
	}
	w := &watchdog{ttl: ttl, from: pipe(in), to: os.NewFile(uintptr(out), "to the supervisor"), group: group}
	w.enclosing = make(chan os.Signal, 16)
	notifyEnclosing(w.enclosing)
	unix.Write(out, []byte(ready))
	// Read only the first line here.
	if _, err := fmt.Fscanf(w.from, "deadline %d\n", (*int64)(&w.deadline)); err != nil {
		return 1 // the supervisor died before the command started
	}
	begin, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return 1
	}
	syscall.CloseOnExec(begin[1])
	own := []string{os.Args[0], beginCommand, strconv.Itoa(begin[0]), args[1], args[2]}
	w.pid, err = startSelf(append(own, args[4:]...), os.Environ(), stdio, commandAttr())
	if err != nil {
		w.send("error %d\n", errno(err))
		return 0
	}
	syscall.CloseOnExec(out)
	unix.Close(begin[0])
	w.begin = begin[1]
	if group == 0 {
		w.group = w.pid
	}
	w.watch(exits)
	os.Remove(os.Getenv(DeadlineFile)) // the supervisor may be dead
	return 0
}

// beginMain runs in the command's process and execs the command. The arguments are the descriptor
// to wait on, the descriptor to the supervisor, the process group, the program's path and its
// arguments. It restores the default signal actions before it joins the group, and execs only
// after the supervisor has acknowledged the join.
func beginMain(args []string) int {
	if len(args) < 5 {
		return 2
	}
	var in, out, group int
	if n, _ := fmt.Sscan(strings.Join(args[:3], " "), &in, &out, &group); n != 3 {
		return 2
	}
	syscall.CloseOnExec(in)
	syscall.CloseOnExec(out)
	for _, sig := range catchable() {
		setDefault(sig.(syscall.Signal))
	}
	if err := syscall.Setpgid(0, group); err != nil {
		unix.Write(out, fmt.Appendf(nil, "error %d\n", errno(err)))
		return 1
	}
	unix.Write(out, fmt.Appendf(nil, "born %d\n", os.Getpid()))
	if n, err := pipe(in).Read(make([]byte, 1)); err != nil || n == 0 {
		return 1
	}
	path, argv := args[3], args[4:]
	err := syscall.Exec(path, argv, os.Environ())
	if err == syscall.ENOEXEC && !isBinary(path) { // like execvp(3), run a script without a #! line in the shell
		err = syscall.Exec("/bin/sh", append([]string{"/bin/sh", path}, argv[1:]...), os.Environ())
	}
	unix.Write(out, fmt.Appendf(nil, "error %d\n", errno(err)))
	return 1
}

// isBinary reports whether a file has a NUL byte in its first line, so that it cannot be a script.
func isBinary(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	head := make([]byte, 256)
	n, _ := file.Read(head)
	line, _, _ := strings.Cut(string(head[:n]), "\n")
	return strings.Contains(line, "\x00")
}

func errno(err error) int {
	n := syscall.EIO
	errors.As(err, &n)
	return int(n)
}

func (w *watchdog) send(format string, args ...any) { fmt.Fprintf(w.to, format, args...) }

func (w *watchdog) remaining() time.Duration { return w.deadline - bootNow() }

// pipe is a file descriptor that is read directly, bypassing Go's poller.
type pipe int

func (p pipe) Read(to []byte) (int, error) {
	for {
		switch n, err := unix.Read(int(p), to); {
		case err == unix.EINTR:
		case err != nil:
			return 0, err
		case n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

// ready returns a channel that receives whenever the pipe is readable, which after EOF is always.
func (p pipe) ready() <-chan struct{} {
	readable := make(chan struct{})
	go func() {
		for {
			unix.Poll([]unix.PollFd{{Fd: int32(p), Events: unix.POLLIN}}, -1)
			readable <- struct{}{}
		}
	}()
	return readable
}

// readCommands executes all pending lines from the supervisor.
func (w *watchdog) readCommands() {
	for chunk := make([]byte, 4096); !w.supervisorGone; {
		n, err := w.from.Read(chunk)
		if err == unix.EAGAIN {
			return
		}
		if err != nil { // the supervisor is gone, so the lease will not be renewed
			w.supervisorGone = true
			w.kill()
			return
		}
		lines := strings.SplitAfter(string(append(w.partial, chunk[:n]...)), "\n")
		for _, line := range lines[:len(lines)-1] {
			w.execute(line)
		}
		w.partial = []byte(lines[len(lines)-1])
	}
}

// watch enforces the deadline. It returns once the command and its descendants are dead, apart
// from any that cannot be killed.
func (w *watchdog) watch(exits <-chan os.Signal) {
	unix.SetNonblock(int(w.from), true)
	for readable := w.from.ready(); ; {
		// Poll the clock frequently, because timers do not count time in system suspend.
		next := min(untilKill(w.remaining(), w.ttl), 250*time.Millisecond)
		switch {
		case w.exited:
			next = min(next, leftoverPoll)
		case w.pause != nil:
			next = w.pause.nextPass
		case !w.sentTerm:
			next = min(next, untilTerm(w.remaining(), w.ttl))
		}
		if w.sweeper != nil {
			done, left, slow, pause := w.sweep()
			if slow != "" {
				w.send("slow %s\n", slow)
			}
			if done {
				for _, p := range left {
					w.send("left %s\n", p)
				}
				code, sig := w.status.ExitStatus(), 0
				if w.status.Signaled() {
					sig = int(w.status.Signal())
					code = 128 + sig // as a shell reports it
				}
				w.send("exit %d %d %t %t\n", code, sig, w.sentTerm, w.killed)
				return
			}
			next = pause
		}
		select {
		case <-exits:
		case <-readable:
		case request := <-w.enclosing:
			w.beginPause()
			w.pause.isEnclosed = request == pauseSignal
		case <-time.After(max(next, 0)):
		}
		// This process may have been paused for longer than the TTL. Renewals that arrived in the
		// meantime still count, so read the clock, then all pending renewals, and only then decide.
		now := bootNow()
		if w.readCommands(); w.supervisorGone {
			readable = nil
		}
		left := w.deadline - now
		w.reap()
		switch {
		case w.sweeper != nil:
		case w.exited:
			w.checkLeftovers(left)
		case w.pause != nil:
			w.checkPause()
		case untilTerm(left, w.ttl) <= 0 && w.canPause():
			w.beginPause()
		case untilKill(left, w.ttl) <= 0:
			w.kill()
		case untilTerm(left, w.ttl) <= 0 && !w.sentTerm:
			w.sentTerm = true
			w.terminate()
		}
	}
}

// leftoverPoll is how often the watchdog checks for leftovers. In the portable mode they are not its
// children, so no signal reports their exit.
const leftoverPoll = 10 * time.Millisecond

// checkLeftovers starts the sweep once the descendants of a command that has exited are gone or
// out of time. The sweep starts early enough that the lock can still be released.
func (w *watchdog) checkLeftovers(left time.Duration) {
	hasTime := bootNow()-w.exitedAt < w.linger && left > w.ttl/8
	if hasTime && w.hasDescendants() {
		return
	}
	if names := w.describeDescendants(); names != "" {
		w.send("leftovers %q\n", names)
	}
	w.beginSweep()
}

func (w *watchdog) beginSweep() {
	if w.pause != nil {
		w.killPaused()
	}
	w.sweeper = &sweeper{}
}

// describeDescendants names the first few living descendants. It returns "" if there are none.
func (w *watchdog) describeDescendants() string {
	if !w.hasDescendants() {
		return ""
	}
	const maxNamed = 10
	all := w.descendants()
	var names []string
	for _, p := range all[:min(len(all), maxNamed)] {
		names = append(names, fmt.Sprintf("%d (%s)", p.pid, p.name))
	}
	if len(all) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(all)-maxNamed))
	}
	return strings.Join(names, ", ")
}

func (w *watchdog) reap() {
	var ended []childStatus
	ended, w.childless = reap()
	for _, e := range ended {
		switch {
		case e.pid != w.pid || w.exited: // a leftover may reuse the PID
		case e.exited():
			w.status, w.exited, w.exitedAt = e.status, true, bootNow()
		case w.pause != nil: // checkPause looks at all processes
		case e.stopSignal() != 0:
			w.send("stopped %d\n", e.stopSignal())
		default:
			w.commandContinued()
		}
	}
}

func (w *watchdog) kill() {
	w.killed = true
	if w.sweeper == nil {
		w.beginSweep()
	}
}

func (w *watchdog) execute(line string) {
	var what string
	var n int64
	fmt.Sscanf(line, "%s %d", &what, &n)
	switch what {
	case "deadline":
		w.deadline = max(w.deadline, time.Duration(n))
	case "max-pause":
		w.maxPause = time.Duration(n)
	case "begin":
		w.linger = time.Duration(n)
		if untilKill(w.remaining(), w.ttl) > 0 {
			unix.Write(w.begin, []byte{1})
			w.started = true
		}
	case "signal":
		if sig := syscall.Signal(n); sig != syscall.SIGCONT || w.pause == nil {
			w.signal(sig)
		}
	case "kill":
		w.kill()
	}
}

// The watchdog sends SIGTERM or begins a pause a quarter of the TTL before the deadline, and sends SIGKILL
// a twentieth before it.
func untilTerm(left, ttl time.Duration) time.Duration { return left - ttl/4 }

func untilKill(left, ttl time.Duration) time.Duration { return left - ttl/20 }
