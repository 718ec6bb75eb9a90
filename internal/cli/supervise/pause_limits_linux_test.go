//go:build !portable

package supervise

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// These tests cover commands that are slow or impossible to pause.

// threadsEnv makes the test binary start that many idle threads, and print a line. No thread starts after that line:
// the program keeps its only P in a raw system call, and preemption is off, so the runtime has nothing to schedule.
const threadsEnv = "DISTLOCK_TEST_THREADS"

func init() {
	count, err := strconv.Atoi(os.Getenv(threadsEnv))
	if err != nil {
		return
	}
	var started sync.WaitGroup
	started.Add(count)
	for range count {
		go func() {
			runtime.LockOSThread()
			started.Done()
			select {}
		}()
	}
	started.Wait()
	println()
	for {
		_, _, _ = unix.RawSyscall(unix.SYS_PPOLL, 0, 0, 0)
	}
}

func threadsScript(count int) string {
	return fmt.Sprintf("GOMAXPROCS=1 GODEBUG=asyncpreemptoff=1 %s=%d exec /proc/%d/exe 2>&1", threadsEnv, count, os.Getpid())
}

// startTraceable is startWithoutLoop for a watchdog that uses its tracer.
func startTraceable(t *testing.T, script string) *watchdog {
	t.Helper()
	w := startWithoutLoop(t, script)
	w.tracer.isAllowed = true
	t.Cleanup(func() { killAll(w) })
	return w
}

func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); runtime.Gosched() {
		if time.Since(began) > hangTimeout {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// delayTracer makes the tracer's next job slow: it does not end before the returned function is called.
func delayTracer(t *testing.T, w *watchdog) (finish func()) {
	t.Helper()
	w.tracer.start(func() {})
	await(t, "the tracer", w.tracer.wait)
	gate := make(chan struct{})
	w.tracer.jobs <- func() { <-gate }
	finish = sync.OnceFunc(func() { close(gate) })
	t.Cleanup(finish)
	return finish
}

func TestSlowTracerKeepsItsResult(t *testing.T) {
	w := startTraceable(t, `echo; exec sleep 1000`)
	members := []member{{process: process{pid: w.pid}}}
	finish := delayTracer(t, w)
	if _, ok := w.tracer.hold(members, members); ok {
		t.Fatal("hold has returned a result before the tracer ran")
	}
	finish()
	await(t, "the tracer", w.tracer.wait)
	if result, ok := w.tracer.hold(members, members); !ok || !result.seizedAny {
		t.Errorf("hold = %+v, %t; want the result of the slow job, which has seized the process", result, ok)
	}
}

// TestAbandonedPauseHoldsNothing checks that a slow tracer does not keep the command from acting on SIGTERM.
func TestAbandonedPauseHoldsNothing(t *testing.T) {
	w := startTraceable(t, `echo; exec sleep 1000`)
	finish := delayTracer(t, w)
	w.beginPause()
	w.checkPause()
	w.resume()
	finish()
	await(t, "the tracer", w.tracer.wait)
	if isTraced(w.pid) {
		t.Error("the tracer has seized the command after the pause had ended")
	}
}

// TestIncompletePauseRunsOutOfTime checks the deadline before the first pass, before a later one, and while the tracer is busy.
func TestIncompletePauseRunsOutOfTime(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *watchdog){
		"first pass":  func(*testing.T, *watchdog) {},
		"second pass": func(_ *testing.T, w *watchdog) { w.checkPause() },
		"busy tracer": func(t *testing.T, w *watchdog) {
			delayTracer(t, w)
			w.checkPause()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := startTraceable(t, `echo; exec sleep 1000`)
			w.beginPause()
			prepare(t, w)
			w.deadline, w.pause.graceUntil = bootNow()+w.ttl/7, 0
			if state := w.checkPause(); state != outOfTime {
				t.Errorf("checkPause = %d, want outOfTime", state)
			}
		})
	}
}

// TestSlowPauseEndsWithSIGTERM gives up a pause after the tracer has stopped the command, which must still run its handler.
func TestSlowPauseEndsWithSIGTERM(t *testing.T) {
	w := startTraceable(t, `trap 'exit 3' TERM; echo; while :; do sleep 0.01; done`)
	w.beginPause()
	await(t, "the first pass", func() bool { return w.checkPause() == stopping && w.pause.passes > 0 })
	w.pause.searchTime = w.ttl / 12
	await(t, "the command to exit", func() bool {
		w.check(bootNow())
		w.reap()
		return w.exited || w.pause != nil
	})
	if !w.exited || w.status.ExitStatus() != 3 {
		t.Errorf("exited %t with status %#x, want the handler's exit code 3", w.exited, w.status)
	}
}

func TestSearchEndsAtItsLimit(t *testing.T) {
	w := startTraceable(t, `echo; exec sleep 1000`)
	if members, ok := w.members(bootNow(), true); ok {
		t.Errorf("members = %+v, want the search abandoned", members)
	}
}

// TestLateWatchdogStillPauses stands for a machine that has been suspended beyond the deadline.
func TestLateWatchdogStillPauses(t *testing.T) {
	w := startTraceable(t, `echo; exec sleep 1000`)
	w.deadline = bootNow() - time.Hour
	began := bootNow()
	w.beginPause()
	if limit := w.giveUpTime(); limit <= began {
		t.Errorf("the pause must be complete %v before it begins, want a grace period", began-limit)
	}
}

func TestSIGTERMDoesNotDelaySIGKILL(t *testing.T) {
	w := startWithoutLoop(t, `exec env --block-signal=TERM sh -c 'echo; exec sleep 1000'`)
	defer killAll(w)
	w.deadline = bootNow() + w.ttl/25
	w.terminate(nil)
	if (process{pid: w.pid}).hasPending(syscall.SIGTERM) {
		t.Error("the watchdog has sent SIGTERM although SIGKILL was due")
	}
}

func TestReapLeavesTracerStopsForLater(t *testing.T) {
	w := startTraceable(t, threadsScript(maxTracerStops+1))
	w.beginPause()
	await(t, "the pause", func() bool { return w.checkPause() == paused })
	if ended, _ := reap(); len(ended) != maxTracerStops {
		t.Errorf("reap has collected %d stops, want %d", len(ended), maxTracerStops)
	}
}

// TestEveryThreadOfTracedProcessIsStopped imitates a paused strace, which leaves a thread that receives a signal stopped.
func TestEveryThreadOfTracedProcessIsStopped(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	w := startWithoutLoop(t, threadsScript(20))
	defer killAll(w)
	command := process{pid: w.pid}
	for _, thread := range command.threads() {
		if err := ptrace(unix.PTRACE_SEIZE, thread, 0); err != nil {
			t.Fatal(err)
		}
	}
	w.beginPause()
	w.checkPause()
	await(t, "a thread to stop", func() bool { return strings.Contains(command.threadStates(), "t") })
	if command.isStopping() {
		t.Errorf("a process with the thread states %s counts as stopping", command.threadStates())
	}
	w.checkPause()
	if !command.isStopping() {
		t.Errorf("the thread states after the second pass are %s, want all threads stopped or about to stop", command.threadStates())
	}
}

// TestEscapeAfterPauseIsNoticed stands for a fork that was blocked during the pause, and whose child cannot be held.
func TestEscapeAfterPauseIsNoticed(t *testing.T) {
	w := startTraceable(t, `echo; exec sleep 1000`)
	w.beginPause()
	await(t, "the pause", func() bool { return w.checkPause() == paused })
	delayTracer(t, w)
	startChild(t, "", "/bin/sleep", "1000")
	w.pause.escapes = maxEscapes
	if state := w.checkPause(); state != escaping {
		t.Errorf("checkPause = %d, want escaping", state)
	}
}

// TestTracedThreadNeedsNoCPU covers a process that a busy machine has not scheduled since the tracer interrupted it.
func TestTracedThreadNeedsNoCPU(t *testing.T) {
	for name, row := range map[string]struct {
		method        method
		escapes       int
		isShortOfTime bool
		want          bool
	}{
		"traced":                 {byTracer, 0, true, true},
		"time to wait":           {byTracer, 0, false, false},
		"seized only a pass ago": {byTracer, 1, true, false},
		"signaled":               {bySignal, 0, true, false},
	} {
		z := &pause{passes: 2, escapes: row.escapes, methods: map[int]method{1: row.method}, members: []member{{process: process{pid: 1}, state: running}}}
		if got := z.compare(row.isShortOfTime); got != row.want {
			t.Errorf("%s: compare = %t, want %t", name, got, row.want)
		}
	}
}
