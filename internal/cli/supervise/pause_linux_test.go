//go:build !portable

package supervise

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jonboulle/clockwork"
	"golang.org/x/sys/unix"
)

// pausedScript is a shell script under an in-process watchdog whose deadline is so near that it pauses at once.
type pausedScript struct {
	*testing.T
	dir      string
	output   *bufio.Scanner // the script's
	messages *bufio.Scanner // the watchdog's
	commands *os.File
	pid      int // the first line of the script's output
}

// ownGroup keeps stopped processes out of the tests' process group. That group may be orphaned, and the kernel
// would then send it SIGHUP and SIGCONT whenever another test's supervised command exits.
var ownGroup = &syscall.SysProcAttr{Setpgid: true}

// withoutTracing makes a watchdog use SIGSTOP, as on a system that forbids tracing.
func withoutTracing(w *watchdog) { w.tracer.isProbed, w.reportedUntraced = true, true }

// forEachMethod runs a test with tracing and with SIGSTOP.
func forEachMethod(t *testing.T, test func(t *testing.T, method func(*watchdog))) {
	t.Run("traced", func(t *testing.T) { test(t, func(*watchdog) {}) })
	t.Run("signaled", func(t *testing.T) { test(t, withoutTracing) })
}

// pauseScript starts the watchdog once the script has printed a PID.
func pauseScript(t *testing.T, script string, options ...func(*watchdog)) *pausedScript {
	t.Helper()
	if err := adoptOrphans(); err != nil {
		t.Fatal(err)
	}
	theirs, ours, err := pipes()
	if err != nil {
		t.Fatal(err)
	}
	to, output := outputFIFO(t)
	s := &pausedScript{T: t, dir: t.TempDir(), output: output, commands: os.NewFile(uintptr(ours[1]), "")}
	if err := unix.SetNonblock(ours[0], true); err != nil {
		t.Fatal(err)
	}
	s.messages = scanLines(t, os.NewFile(uintptr(ours[0]), ""))
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	w := &watchdog{ttl: time.Hour, deadline: bootNow() + time.Hour/4, maxPause: time.Hour, linger: 5 * time.Second, started: true, from: pipe(theirs[0])}
	w.to = os.NewFile(uintptr(theirs[1]), "")
	for _, option := range options {
		option(w)
	}
	attr := &syscall.ProcAttr{Dir: s.dir, Env: os.Environ(), Files: stdio, Sys: ownGroup}
	if w.pid, err = syscall.ForkExec("/bin/sh", []string{"sh", "-c", "exec >" + to + "\n" + script}, attr); err != nil {
		t.Fatal(err)
	}
	output.Scan()
	if s.pid, err = strconv.Atoi(output.Text()); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.watch(exits)
	}()
	t.Cleanup(func() {
		s.send("kill 0")
		<-done
		signal.Stop(exits)
	})
	return s
}

func (s *pausedScript) send(format string, args ...any) {
	if _, err := fmt.Fprintf(s.commands, format+"\n", args...); err != nil {
		s.Error(err)
	}
}

func (s *pausedScript) expect(messages ...string) {
	s.Helper()
	for _, want := range messages {
		s.messages.Scan()
		for strings.HasPrefix(s.messages.Text(), "slow ") || strings.HasPrefix(s.messages.Text(), "leftovers ") {
			s.messages.Scan()
		}
		if got := s.messages.Text(); !strings.HasPrefix(got, want) {
			s.Fatalf("the watchdog sent %q, want %q", got, want)
		}
	}
}

// renew moves the deadline, and waits until the watchdog has resumed the script.
func (s *pausedScript) renew() {
	s.Helper()
	s.send("deadline %d", bootNow()+time.Hour)
	s.expect("resumed")
}

func (s *pausedScript) create(name string) {
	s.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), nil, 0o600); err != nil {
		s.Fatal(err)
	}
}

func (s *pausedScript) expectOutput(want string) {
	s.Helper()
	s.output.Scan()
	if got := s.output.Text(); got != want {
		s.Fatalf("the script printed %q, want %q", got, want)
	}
}

func (s *pausedScript) signal(pid int, signals ...syscall.Signal) {
	s.Helper()
	for _, sig := range signals {
		if err := syscall.Kill(pid, sig); err != nil {
			s.Fatal(err)
		}
	}
}

func (s *pausedScript) expectNoneRunning() {
	s.Helper()
	members, _ := new(watchdog).members(math.MaxInt64, true)
	for _, m := range members {
		if m.state == running && !m.isStopping && !isTraced(m.pid) { // a blocked process runs in the kernel before it stops
			s.Fatalf("%s is running during the pause", m.process)
		}
	}
}

const killedByWatchdog = "exit 137 9 false true"

func isTraced(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && !strings.Contains(string(status), "TracerPid:\t0\n")
}

// TestPauseStopsEveryDescendant pauses processes that fork all the time, also in other sessions and as orphans.
func TestPauseStopsEveryDescendant(t *testing.T) {
	for range 5 {
		forEachMethod(t, func(t *testing.T, method func(*watchdog)) {
			s := pauseScript(t, `forks='while :; do (sleep 0.05 &); /bin/true; done'
sh -c "$forks" & setsid sh -c "$forks" & (setsid sh -c "$forks" &); echo $$; wait`, method)
			s.expect("paused")
			s.expectNoneRunning()
		})
	}
}

func TestPauseEndsWithRenewal(t *testing.T) {
	forEachMethod(t, func(t *testing.T, method func(*watchdog)) {
		s := pauseScript(t, `sleep 1000 & stopped=$!; kill -STOP $stopped
until grep -q stopped /proc/$stopped/status; do sleep 0.01; done
setsid sh -c "echo $stopped; until test -e go; do sleep 0.01; done; echo continued" & wait`, method)
		s.expect("paused")
		s.create("go")
		s.send("signal %d", syscall.SIGCONT) // neither of these may continue the script
		s.send("deadline %d", bootNow()+time.Hour/4)
		for { // wait until the watchdog has read them
			if unread, _ := unix.IoctlGetInt(int(s.commands.Fd()), unix.TIOCINQ); unread == 0 {
				break
			}
		}
		s.expectNoneRunning()
		s.renew()
		s.expectOutput("continued")
		state := "R"
		for state == "R" { // a thread that the tracer has released runs in the kernel before it stops again
			state = process{pid: s.pid}.threadStates()
		}
		if state != "T" {
			t.Errorf("a process that was stopped before the pause has state %s, want T", state)
		}
	})
}

// TestSignalsWaitForResumption sends what timeout and systemd send.
func TestSignalsWaitForResumption(t *testing.T) {
	s := pauseScript(t, `trap 'echo handler; exit 3' TERM; echo $$; sleep 1000 & wait`)
	s.expect("paused")
	s.signal(s.pid, syscall.SIGTERM, syscall.SIGCONT)
	if state := (process{pid: s.pid}).threadStates(); state != "t" {
		t.Errorf("state after SIGTERM and SIGCONT = %s, want t", state)
	}
	s.renew()
	s.expectOutput("handler")
}

// TestWrappersRunAfterPause covers programs that react when their child stops, or that already trace it.
func TestWrappersRunAfterPause(t *testing.T) {
	const job = `sh -c "echo \$\$; until test -e go; do sleep 0.01; done; echo continued" >&3`
	for name, row := range map[string]struct{ probe, script, first string }{
		"script":      {"script --version", `SHELL=/bin/sh script -qec '` + job + `' /dev/null </dev/null`, ""},
		"job control": {"bash --version", `bash -c 'set -m; ` + job + `; exit'`, ""},
		"strace":      {"strace -V", `strace -f -o /dev/null ` + job, "untraced "},
	} {
		t.Run(name, func(t *testing.T) {
			requireTool(t, row.probe)
			forEachMethod(t, func(t *testing.T, method func(*watchdog)) {
				var isQuiet bool
				s := pauseScript(t, "exec 3>&1; "+row.script, method, func(w *watchdog) { isQuiet = w.reportedUntraced })
				if row.first != "" && !isQuiet {
					s.expect(row.first)
				}
				s.expect("paused")
				s.renew()
				await(t, "the job to run", func() bool { return process{pid: s.pid}.threadStates() == "S" }) // it then has sent its last SIGCHLD
				for slices.ContainsFunc(descendants(), func(p process) bool { return p.name == "script" && p.hasPending(syscall.SIGCHLD) }) {
					runtime.Gosched() // script misses its child's exit if it has not yet read the signal about the stop
				}
				s.create("go")
				s.expectOutput("continued")
				s.expect("exit 0 ")
			})
		})
	}
}

// TestProcessThatStopsItselfIsContinued imitates what su does when it learns that its child was stopped.
func TestProcessThatStopsItselfIsContinued(t *testing.T) {
	for _, tracer := range []string{"", "strace -D -o /dev/null"} {
		t.Run(tracer, func(t *testing.T) {
			if tracer != "" {
				requireTool(t, "strace -V")
			}
			s := pauseScript(t, tracer+` sh -c 'echo $$; until test -e go; do sleep 0.01; done; kill -STOP $$; echo continued'`, withoutTracing)
			s.expect("paused")
			s.create("go")
			s.renew()
			s.expectOutput("continued")
			s.expect("exit 0 ")
		})
	}
}

func TestCtrlZDuringPauseIsDiscarded(t *testing.T) {
	requireTool(t, "env --default-signal true")
	s := pauseScript(t, `exec env --default-signal sh -c 'echo $$; until test -e go; do sleep 0.01; done'`)
	s.expect("paused")
	s.signal(s.pid, syscall.SIGTSTP)
	s.create("go")
	s.renew()
	s.expect("exit 0 ")
}

// TestChildIsStoppedAfterItsParent makes one pass, in which the parent has not stopped yet.
func TestChildIsStoppedAfterItsParent(t *testing.T) {
	for left, wantSignaled := range map[time.Duration]int{time.Hour / 4: 1, time.Hour / 5: 2} {
		w := startWithoutLoop(t, `sh -c 'echo $$; exec sleep 1000' & wait`)
		w.deadline = bootNow() + left
		w.beginPause()
		w.checkPause()
		if got := len(w.pause.signaled); got != wantSignaled {
			t.Errorf("%v left: %d processes got SIGSTOP in the first pass, want %d", left, got, wantSignaled)
		}
		killAll(w)
	}
}

// TestSignalsDoNotWaitForTracer keeps the tracer's thread from running, as a busy machine does.
func TestSignalsDoNotWaitForTracer(t *testing.T) {
	w := startWithoutLoop(t, `echo $$; exec sleep 1000`)
	defer killAll(w)
	starved := make(chan struct{})
	defer close(starved)
	w.tracer.start(func() { <-starved })
	w.beginPause()
	w.checkPause()
	if !w.pause.signaled[w.pid] {
		t.Error("the first pass sent no SIGSTOP")
	}
}

// TestNextPauseContinuesSelfStoppedProcess begins a pause before the watchdog has noticed a process that stopped itself.
func TestNextPauseContinuesSelfStoppedProcess(t *testing.T) {
	w := startWithoutLoop(t, `echo $$; exec sleep 1000`)
	defer killAll(w)
	for range 2 {
		w.beginPause()
		for w.checkPause() != paused {
			runtime.Gosched()
		}
		w.resume()
		if w.isCommandStopped() {
			t.Fatal("the command is still stopped after the pause")
		}
		if err := syscall.Kill(w.pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		for !w.isCommandStopped() {
			runtime.Gosched()
		}
	}
}

// startWithoutLoop returns a watchdog that uses SIGSTOP, for a script that has printed a line. The caller must call killAll.
func startWithoutLoop(t *testing.T, script string) *watchdog {
	t.Helper()
	if err := adoptOrphans(); err != nil {
		t.Fatal(err)
	}
	to, output := outputFIFO(t)
	w := &watchdog{ttl: time.Hour, deadline: bootNow() + time.Hour/4}
	withoutTracing(w)
	var err error
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: stdio, Sys: ownGroup}
	w.pid, err = syscall.ForkExec("/bin/sh", []string{"sh", "-c", "exec >" + to + "\n" + script}, attr)
	if err != nil {
		t.Fatal(err)
	}
	output.Scan()
	return w
}

func killAll(w *watchdog) {
	w.kill()
	for done := false; !done; {
		w.reap()
		done, _, _, _ = w.sweep()
	}
	w.tracer.close()
}

func TestCtrlZAfterPauseIsNotUndone(t *testing.T) {
	requireTool(t, "env --default-signal true")
	w := startWithoutLoop(t, `exec env --default-signal sh -c 'echo $$; exec sleep 1000'`)
	defer killAll(w)
	w.beginPause()
	for w.checkPause() != paused {
		runtime.Gosched()
	}
	w.resume()
	if err := syscall.Kill(w.pid, syscall.SIGTSTP); err != nil {
		t.Fatal(err)
	}
	for !w.isCommandStopped() {
		runtime.Gosched()
	}
	w.reap()
	w.checkResumption()
	if !w.isCommandStopped() {
		t.Error("the watchdog has continued a command that Ctrl-Z had stopped")
	}
}

func TestContinuedProcessEndsPause(t *testing.T) {
	s := pauseScript(t, `setsid sh -c 'echo $$; exec sleep 1000' & wait`, withoutTracing)
	s.expect("paused")
	s.signal(s.pid, syscall.SIGCONT)
	s.expect(fmt.Sprint("pause-failed ", PauseContinued), killedByWatchdog)
}

// TestStuckTracer imitates a PTRACE_SEIZE that waits for a hung disk. The command must not outlast its deadline.
func TestStuckTracer(t *testing.T) {
	for left, want := range map[time.Duration][]string{
		time.Hour / 7:  {"unpausable ", "exit 3 0 true false"},
		time.Hour / 25: {fmt.Sprint("pause-failed ", PauseIncomplete), killedByWatchdog},
	} {
		t.Run(left.String(), func(t *testing.T) {
			s := pauseScript(t, `trap 'exit 3' TERM; echo $$; while :; do sleep 0.01; done`, func(w *watchdog) {
				w.deadline = bootNow() + left
				w.tracer.start(func() { <-t.Context().Done() })
			})
			s.expect(want...)
		})
	}
}

// blockedEnv makes the test binary leave an orphan that is blocked in the kernel, and print its PID.
const blockedEnv = "DISTLOCK_TEST_BLOCKED"

func init() {
	if os.Getenv(blockedEnv) == "" {
		return
	}
	orphan := process{pid: forkBlocked()}
	for orphan.runState() != blocked {
		runtime.Gosched()
	}
	fmt.Println(orphan.pid)
	os.Exit(0)
}

// forkBlocked forks a process that waits in vfork for a child that never exits. Neither may enter the Go runtime.
//
//go:nosplit
//go:norace
func forkBlocked() int {
	if pid, _, _ := syscall.RawSyscall(syscall.SYS_CLONE, uintptr(syscall.SIGCHLD), 0, 0); pid != 0 {
		return int(pid)
	}
	_, _, _ = syscall.RawSyscall(syscall.SYS_CLONE, syscall.CLONE_VFORK|uintptr(syscall.SIGCHLD), 0, 0)
	for {
		_, _, _ = syscall.RawSyscall6(syscall.SYS_PPOLL, 0, 0, 0, 0, 0, 0)
	}
}

// TestBlockedProcess covers a process that cannot stop yet, like one that waits for a disk. SIGCONT cancels its
// pending SIGSTOP without changing its state.
func TestBlockedProcess(t *testing.T) {
	script := fmt.Sprintf("%s=1 /proc/%d/exe; exec sleep 1000", blockedEnv, os.Getpid())
	forEachMethod(t, func(t *testing.T, method func(*watchdog)) {
		s := pauseScript(t, script, method)
		s.expect("paused")
		s.renew()
		s.signal(process{pid: s.pid}.children()[0], syscall.SIGKILL) // which unblocks it
		for began := time.Now(); (process{pid: s.pid}).threadStates() != "S"; runtime.Gosched() {
			if time.Since(began) > hangTimeout {
				t.Fatal("a process that was blocked during the pause does not run again")
			}
		}
	})
	t.Run("continued", func(t *testing.T) {
		s := pauseScript(t, script, withoutTracing)
		s.expect("paused")
		s.signal(s.pid, syscall.SIGCONT)
		s.expect(fmt.Sprint("pause-failed ", PauseContinued), killedByWatchdog)
	})
}

// TestBlockedProcessIsStoppedAgain sends SIGCONT before the pause is complete, when it does not end the pause.
func TestBlockedProcessIsStoppedAgain(t *testing.T) {
	if err := adoptOrphans(); err != nil {
		t.Fatal(err)
	}
	to, output := outputFIFO(t)
	script := fmt.Sprintf("exec setsid /proc/%d/exe >%s", os.Getpid(), to) // see ownGroup
	parent := startChild(t, blockedEnv+"=1", "/bin/sh", "-c", script)
	output.Scan()
	killAndWait(parent)
	w := &watchdog{ttl: time.Hour, deadline: bootNow() + time.Hour/4}
	withoutTracing(w)
	defer killAll(w)
	pid, err := strconv.Atoi(output.Text())
	if err != nil {
		t.Fatal(err)
	}
	w.beginPause()
	for w.checkPause() != paused {
		runtime.Gosched()
	}
	w.pause.isComplete = false
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	w.checkPause()
	if orphan := (process{pid: pid}); !orphan.isStopping() {
		t.Error("the watchdog did not repeat a SIGSTOP that was canceled")
	}
}

// TestPausedProcessesDieWithoutRunning has a process group that the kernel would continue if its parent died first.
func TestPausedProcessesDieWithoutRunning(t *testing.T) {
	s := pauseScript(t, `setsid bash -c 'set -m; sh -c "trap \">ran\" HUP CONT; echo \$\$; while :; do :; done" &
for i in $(seq 50); do sleep 1000 & done; wait' & wait`, withoutTracing)
	s.expect("paused")
	s.send("kill 0")
	s.expect(killedByWatchdog)
	if _, err := os.Stat(filepath.Join(s.dir, "ran")); err == nil {
		t.Error("a paused process ran before it was killed")
	}
}

func TestPauseTimesOut(t *testing.T) {
	s := pauseScript(t, `echo $$; exec sleep 1000`, func(w *watchdog) { w.maxPause = time.Nanosecond })
	s.expect(fmt.Sprint("pause-failed ", PauseTimedOut), killedByWatchdog)
}

// TestSuspendedCommandIsNotPaused checks that a command that a shell could continue is terminated as usual.
func TestSuspendedCommandIsNotPaused(t *testing.T) {
	pid, err := syscall.ForkExec("/bin/sh", []string{"sh", "-c", "kill -STOP $$"}, &syscall.ProcAttr{Sys: ownGroup})
	if err != nil {
		t.Fatal(err)
	}
	defer killAndWait(pid)
	if _, err := syscall.Wait4(pid, nil, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	if w := (&watchdog{maxPause: time.Hour, started: true, pid: pid}); w.mayPause() {
		t.Error("mayPause = true, want false for a stopped command")
	}
}

// TestSupervisorKillsUnpausedCommand covers a watchdog that has not paused the command by the deadline.
func TestSupervisorKillsUnpausedCommand(t *testing.T) {
	s, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	clock := clockwork.NewFakeClock()
	s.clock = clock
	var left atomic.Int64
	left.Store(int64(time.Hour)) // the watchdog keeps this deadline
	p, err := s.Start(Command{
		Path: "/bin/sh", Args: []string{"sh", "-c", "exec sleep 60"}, Env: os.Environ(), TTL: time.Hour,
		Left: func() time.Duration { return time.Duration(left.Load()) }, MaxPause: func() time.Duration { return time.Hour },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-p.Done()
		cancel()
	}()
	for _, step := range []time.Duration{time.Hour, watchdogGrace} { // without MaxPause, Kill takes over at the same time
		if err := clock.BlockUntilContext(ctx, 1); err != nil {
			t.Fatal("the supervisor does not watch the deadline")
		}
		left.Store(0)
		clock.Advance(step)
	}
	if got, err := p.Wait(); err != nil || got.PauseFailure != PauseIncomplete {
		t.Errorf("Wait = %+v, %v; want a command that was killed for an incomplete pause", got, err)
	}
}

// TestDeadlineFileIsRefreshedBeforeResumption reads the file right after the watchdog has got the new deadline.
func TestDeadlineFileIsRefreshedBeforeResumption(t *testing.T) {
	var text []byte
	p := &Process{}
	p.command = Command{Left: func() time.Duration { return time.Hour }, MaxPause: func() time.Duration {
		text, _ = os.ReadFile(p.deadline.path)
		return time.Hour
	}}
	p.deadline.write(-time.Hour)
	defer p.deadline.remove()
	p.isPaused.Store(true)
	p.sendDeadline()
	if deadline, err := time.Parse(time.RFC3339Nano, strings.TrimSpace(string(text))); err != nil || deadline.Before(time.Now()) {
		t.Errorf("the file contains %q, want a deadline in the future", text)
	}
}
