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

// guard is the guard's state, of its one goroutine.
//
// The supervisor writes lines to it: "deadline NS" (CLOCK_BOOTTIME), "begin 0",
// "signal N" and "kill 0". It writes back "stopped SIGNAL", "slow PROCESS", "left
// PROCESS", and at the end "exit CODE SIGNAL ASKED KILLED". The command itself writes
// "born PID" when it is in its group, and waits for "begin", and "error ERRNO" if
// it cannot run.
type guard struct {
	ttl      time.Duration
	deadline time.Duration // CLOCK_BOOTTIME
	from     pipe
	half     []byte // of a line, whose end has not been read
	alone    bool   // the supervisor is gone
	to       *os.File
	group    int // the command's

	pid      int
	begin    int // written to, the command begins
	status   syscall.WaitStatus
	exited   bool
	none     bool // it has no child left
	termed   bool // asked to end
	killed   bool
	clearing *clearing // once everything is to be killed
}

// guardMain is the guard: two descriptors, the command's group, the TTL, the
// program's path, its arguments.
func guardMain(args []string) int {
	// The command's death signal is tied to the thread that starts it, which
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
	// Caught, and not acted on: the supervisor passes signals on. Ignored ones
	// would be ignored by the command too.
	signal.Notify(make(chan os.Signal, 1), append(catchable(), syscall.SIGPIPE)...)
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return 1
	}
	g := &guard{ttl: ttl, from: pipe(in), to: os.NewFile(uintptr(out), "to the supervisor"), group: group}
	unix.Write(out, []byte(ready))
	// Only the first line is read.
	if _, err := fmt.Fscanf(g.from, "deadline %d\n", (*int64)(&g.deadline)); err != nil {
		return 1 // the supervisor died before the command began
	}
	var begin [2]int
	if err := unix.Pipe2(begin[:], unix.O_CLOEXEC); err != nil {
		return 1
	}
	unix.FcntlInt(uintptr(begin[0]), unix.F_SETFD, 0)
	own := []string{os.Args[0], beginCommand, strconv.Itoa(begin[0]), args[1], args[2]}
	g.pid, err = startSelf(append(own, args[4:]...), os.Environ(), stdio, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL})
	if err != nil {
		g.say("error %d\n", errno(err))
		return 0
	}
	syscall.CloseOnExec(out)
	unix.Close(begin[0])
	g.begin = begin[1]
	if group == 0 { // the supervisor's is of another PID namespace: the command has its own
		g.group = g.pid
	}
	g.watch(exits)
	os.Remove(os.Getenv(DeadlineFile)) // the supervisor may be dead
	return 0
}

// beginMain becomes the command: a descriptor to read from, one to the
// supervisor, the group, the program's path, its arguments. It joins the group
// when a signal does to it what it does to a new program, and goes on when the
// supervisor knows of that.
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
	if err == syscall.ENOEXEC { // a script that names no interpreter is the shell's, as for execvp(3)
		err = syscall.Exec("/bin/sh", append([]string{"/bin/sh", path}, argv[1:]...), os.Environ())
	}
	unix.Write(out, fmt.Appendf(nil, "error %d\n", errno(err)))
	return 1
}

func errno(err error) int {
	n := syscall.EIO
	errors.As(err, &n)
	return int(n)
}

func (g *guard) say(format string, args ...any) { fmt.Fprintf(g.to, format, args...) }

func (g *guard) left() time.Duration { return g.deadline - bootNow() }

// pipe is a descriptor that is read as it is, without Go's poller.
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

// ready signals each time that something can be read; in the end always.
func (p pipe) ready() <-chan struct{} {
	came := make(chan struct{})
	go func() {
		for {
			unix.Poll([]unix.PollFd{{Fd: int32(p), Events: unix.POLLIN}}, -1)
			came <- struct{}{}
		}
	}()
	return came
}

// readOrders executes all lines that the supervisor has written.
func (g *guard) readOrders() {
	for chunk := make([]byte, 4096); !g.alone; {
		n, err := g.from.Read(chunk)
		if err == unix.EAGAIN {
			return
		}
		if err != nil { // nobody renews any more
			g.alone = true
			g.kill()
			return
		}
		lines := strings.SplitAfter(string(append(g.half, chunk[:n]...)), "\n")
		for _, line := range lines[:len(lines)-1] {
			g.execute(line)
		}
		g.half = []byte(lines[len(lines)-1])
	}
}

// watch returns once the command and its descendants are dead, or nothing can be
// done about those that are not.
func (g *guard) watch(exits <-chan os.Signal) {
	unix.SetNonblock(int(g.from), true)
	for came := g.from.ready(); ; {
		// Timers do not count suspension: the clock is looked at often.
		next := min(untilKill(g.left(), g.ttl), 250*time.Millisecond)
		if !g.termed {
			next = min(next, untilTerm(g.left(), g.ttl))
		}
		if g.clearing != nil {
			done, left, slow, pause := g.clearing.pass(g.none, g.left() <= 0)
			if slow != "" {
				g.say("slow %s\n", slow)
			}
			if done {
				for _, p := range left {
					g.say("left %s\n", p)
				}
				code, sig := g.status.ExitStatus(), 0
				if g.status.Signaled() {
					sig = int(g.status.Signal())
					code = 128 + sig // as a shell reports it
				}
				g.say("exit %d %d %t %t\n", code, sig, g.termed, g.killed)
				return
			}
			next = pause
		}
		select {
		case <-exits:
		case <-came:
		case <-time.After(max(next, 0)):
		}
		// This process may have stood still, for longer than the TTL. Renewals that
		// came meanwhile count, so all are read after the clock and before the verdict.
		now := bootNow()
		if g.readOrders(); g.alone {
			came = nil
		}
		left := g.deadline - now
		g.reap()
		switch {
		case g.clearing != nil:
		case g.exited:
			g.clearing = &clearing{} // nothing of the command outlives the lease
		case untilKill(left, g.ttl) <= 0:
			g.kill()
		case untilTerm(left, g.ttl) <= 0 && !g.termed:
			g.termed = true
			signalAll(syscall.SIGTERM, nil)
			// A command suspended on a terminal stays so until SIGKILL: once continued, a shell takes the terminal.
			if command, _ := readProcess(g.pid); !command.stopped || !onTerminal() {
				signalAll(syscall.SIGCONT, nil)
			}
		}
	}
}

func (g *guard) reap() {
	var ended []exited
	ended, g.none = reap()
	for _, e := range ended {
		switch {
		case e.pid != g.pid:
		case e.status.Stopped():
			g.say("stopped %d\n", e.status.StopSignal())
		case e.status.Continued():
			// The supervisor has stopped with the command, and goes on with it.
			if s, ok := readProcess(os.Getppid()); ok && s.stopped && !g.termed && !g.alone {
				syscall.Kill(s.pid, syscall.SIGCONT)
			}
		default:
			g.status, g.exited = e.status, true
		}
	}
}

func (g *guard) kill() {
	g.killed = true
	if g.clearing == nil {
		g.clearing = &clearing{}
	}
}

func (g *guard) execute(line string) {
	var what string
	var n int64
	fmt.Sscanf(line, "%s %d", &what, &n)
	switch what {
	case "deadline":
		g.deadline = max(g.deadline, time.Duration(n))
	case "begin":
		if untilKill(g.left(), g.ttl) > 0 {
			unix.Write(g.begin, []byte{1})
		}
	case "signal":
		signalAll(syscall.Signal(n), func(p process) bool { return p.group == g.group || p.pid == g.pid })
	case "kill":
		g.kill()
	}
}

// The guard sends SIGTERM a quarter of the TTL before the deadline, and SIGKILL
// a twentieth before it.
func untilTerm(left, ttl time.Duration) time.Duration { return left - ttl/4 }

func untilKill(left, ttl time.Duration) time.Duration { return left - ttl/20 }
