//go:build !portable

package supervise

import (
	"bufio"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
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

// pauseScript starts the watchdog once the script has printed a PID.
func pauseScript(t *testing.T, maxPause time.Duration, script string) *pausedScript {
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
	s.messages = bufio.NewScanner(os.NewFile(uintptr(ours[0]), ""))
	exits := make(chan os.Signal, 1)
	signal.Notify(exits, syscall.SIGCHLD)
	w := &watchdog{ttl: time.Hour, deadline: bootNow() + time.Hour/5, maxPause: maxPause, started: true, from: pipe(theirs[0])}
	w.to = os.NewFile(uintptr(theirs[1]), "")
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
		for strings.HasPrefix(s.messages.Text(), "slow ") {
			s.messages.Scan()
		}
		if got := s.messages.Text(); got != want {
			s.Fatalf("the watchdog sent %q, want %q", got, want)
		}
	}
}

func (s *pausedScript) expectNoneRunning() {
	s.Helper()
	for _, m := range new(watchdog).members() {
		if m.state == running && !m.isStopping { // a blocked process runs in the kernel before it stops
			s.Fatalf("%s is running during the pause", m.process)
		}
	}
}

const killedByWatchdog = "exit 137 9 false true"

// TestPauseStopsEveryDescendant pauses processes that fork all the time, also in other sessions and as orphans.
func TestPauseStopsEveryDescendant(t *testing.T) {
	for range 10 {
		t.Run("", func(t *testing.T) {
			s := pauseScript(t, time.Hour, `forks='while :; do (sleep 0.05 &); /bin/true; done'
sh -c "$forks" & setsid sh -c "$forks" & (setsid sh -c "$forks" &); echo $$; wait`)
			s.expect("paused")
			s.expectNoneRunning()
		})
	}
}

func TestPauseEndsWithRenewal(t *testing.T) {
	s := pauseScript(t, time.Hour, `sleep 1000 & stopped=$!; kill -STOP $stopped
until grep -q stopped /proc/$stopped/status; do sleep 0.01; done
setsid sh -c "echo $stopped; until test -e go; do sleep 0.01; done; echo continued" & wait`)
	s.expect("paused")
	if err := os.WriteFile(filepath.Join(s.dir, "go"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.send("signal %d", syscall.SIGCONT) // neither of these may continue the script
	s.send("deadline %d", bootNow()+time.Hour/4)
	for { // wait until the watchdog has read them
		if unread, _ := unix.IoctlGetInt(int(s.commands.Fd()), unix.TIOCINQ); unread == 0 {
			break
		}
	}
	s.expectNoneRunning()
	s.send("deadline %d", bootNow()+time.Hour)
	s.expect("resumed")
	if s.output.Scan(); s.output.Text() != "continued" {
		t.Errorf("the script printed %q, want it to continue", s.output.Text())
	}
	if p, _ := readProcess(s.pid); !p.stopped {
		t.Error("the watchdog continued a process that was stopped before the pause")
	}
}

func TestContinuedProcessEndsPause(t *testing.T) {
	s := pauseScript(t, time.Hour, `setsid sh -c 'echo $$; exec sleep 1000' & wait`)
	s.expect("paused")
	if err := syscall.Kill(s.pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	s.expect(fmt.Sprint("pause-failed ", PauseContinued), killedByWatchdog)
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
	t.Run("renewed", func(t *testing.T) {
		s := pauseScript(t, time.Hour, script)
		s.expect("paused")
		s.send("deadline %d", bootNow()+time.Hour)
		s.expect("resumed")
	})
	t.Run("continued", func(t *testing.T) {
		s := pauseScript(t, time.Hour, script)
		s.expect("paused")
		if err := syscall.Kill(s.pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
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
	w := &watchdog{}
	defer func() {
		w.kill()
		for done := false; !done; {
			w.reap()
			done, _, _, _ = w.sweep()
		}
	}()
	pid, err := strconv.Atoi(output.Text())
	if err != nil {
		t.Fatal(err)
	}
	w.beginPause()
	for isQuiet := false; !isQuiet; w.pause.passes++ {
		isQuiet, _ = w.stopMembers()
	}
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	w.stopMembers()
	if orphan := (process{pid: pid}); !orphan.isStopping() {
		t.Error("the watchdog did not repeat a SIGSTOP that was canceled")
	}
}

// TestPausedProcessesDieWithoutRunning has a process group that the kernel would continue if its parent died first.
func TestPausedProcessesDieWithoutRunning(t *testing.T) {
	s := pauseScript(t, time.Hour, `setsid bash -c 'set -m; sh -c "trap \">ran\" HUP CONT; echo \$\$; while :; do :; done" &
for i in $(seq 50); do sleep 1000 & done; wait' & wait`)
	s.expect("paused")
	s.send("kill 0")
	s.expect(killedByWatchdog)
	if _, err := os.Stat(filepath.Join(s.dir, "ran")); err == nil {
		t.Error("a paused process ran before it was killed")
	}
}

func TestPauseTimesOut(t *testing.T) {
	s := pauseScript(t, time.Nanosecond, `echo $$; exec sleep 1000`)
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
	if w := (&watchdog{maxPause: time.Hour, started: true, pid: pid}); w.canPause() {
		t.Error("canPause = true, want false for a stopped command")
	}
}

// TestSupervisorKillsUnpausedCommand covers a watchdog that has not paused the command by the deadline.
func TestSupervisorKillsUnpausedCommand(t *testing.T) {
	_, p, _ := startProcessTree(t)
	clock := clockwork.NewFakeClock()
	overdue := &Process{control: p.control, pipes: p.pipes, done: p.done, clock: clock, command: Command{Left: func() time.Duration { return 0 }}}
	go overdue.requirePause()
	for range 2 {
		if err := clock.BlockUntilContext(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		clock.Advance(watchdogGrace)
	}
	if got, err := p.Wait(); err != nil || !got.Killed {
		t.Errorf("Wait = %+v, %v; want a killed command", got, err)
	}
}
