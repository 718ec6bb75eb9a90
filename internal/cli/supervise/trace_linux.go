//go:build !portable

package supervise

import (
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tracer pauses threads with PTRACE_SEIZE and PTRACE_INTERRUPT; see ptrace(2). Their parents do not see
// that stop, SIGCONT does not end it, other signals stay pending, and they are killed if the watchdog dies.
//
// The kernel accepts requests only from the thread that has seized the tracee, so one goroutine makes them all.
// The watchdog's loop cannot do that itself, because PTRACE_SEIZE waits for an execve. That may be stuck on
// a disk, or be waiting for the watchdog to reap another thread.
type tracer struct {
	isProbed, isAllowed bool

	jobs chan func()   // nil until first use
	idle chan struct{} // closed once the last job has ended

	holding *holdJob // nil unless hold has a result to collect

	threads map[int]bool // the IDs of those that may be traced; only jobs use it
}

// holdJob is the work of hold, which can outlast many calls.
type holdJob struct {
	result     traceResult
	isCanceled atomic.Bool
}

// jobTimeout is how long the watchdog waits for the tracer before it returns to its deadline.
const jobTimeout = 20 * time.Millisecond

// start queues a job. At most two may be unfinished, or it blocks.
func (t *tracer) start(job func()) {
	if t.jobs == nil {
		t.jobs, t.threads = make(chan func(), 2), map[int]bool{}
		go func() {
			runtime.LockOSThread()
			for job := range t.jobs {
				job()
			}
		}()
	}
	idle := make(chan struct{})
	t.idle = idle
	t.jobs <- func() {
		job()
		close(idle)
	}
}

// wait reports whether all jobs have finished within jobTimeout.
func (t *tracer) wait() bool {
	if t.jobs == nil {
		return true
	}
	select {
	case <-t.idle:
		return true
	case <-time.After(jobTimeout):
		return false
	}
}

// close ends the tracer's goroutine, which kills any thread that it still holds.
func (t *tracer) close() {
	if t.jobs != nil {
		close(t.jobs)
	}
}

// hold stops all threads of the wanted members. ok is false if the tracer is still busy. The caller must then
// repeat the call with the same members to get the result, or call release.
func (t *tracer) hold(wanted, all []member) (_ traceResult, ok bool) {
	if t.holding == nil {
		job := &holdJob{result: traceResult{refused: map[int]bool{}}}
		if len(wanted) == 0 || !t.works() { // on a busy machine, waiting for the tracer's thread would delay SIGSTOP
			for _, m := range wanted {
				job.result.refused[m.pid] = true
			}
			return job.result, true
		}
		if !t.wait() {
			return traceResult{}, false
		}
		family := processesOf(all)
		t.holding = job
		t.start(func() {
			for _, m := range wanted {
				if !job.isCanceled.Load() && m.isIn(family) && !t.holdThreads(m.process, job) {
					job.result.refused[m.pid] = true
				}
			}
		})
	}
	if !t.wait() {
		return traceResult{}, false
	}
	result := t.holding.result
	t.holding = nil
	return result, true
}

// holdThreads returns false if a thread cannot be traced, for example because it already has a tracer.
func (t *tracer) holdThreads(p process, job *holdJob) bool {
	for _, thread := range p.threads() {
		if job.isCanceled.Load() {
			break
		}
		if unix.PtraceInterrupt(thread) == nil { // it has been seized before
			continue
		}
		if ptrace(unix.PTRACE_SEIZE, thread, unix.PTRACE_O_EXITKILL) == nil {
			_ = unix.PtraceInterrupt(thread)                 // it fails only if the thread is gone
			t.threads[thread], t.threads[p.pid] = true, true // a thread that calls execve takes over the PID
			job.result.seizedAny = true
		} else if hasExited := strings.Contains("ZX?", p.threadState(thread)); !hasExited {
			return false
		}
	}
	return true
}

// release lets all threads run again, and reports whether it is done. A thread that is blocked
// in the kernel can be released only once it has stopped.
func (t *tracer) release() bool {
	switch {
	case t.jobs == nil:
		return true
	case t.holding != nil:
		t.holding.isCanceled.Store(true)
		t.holding = nil
	case !t.wait():
		return false
	}
	t.start(func() {
		for _, thread := range slices.Sorted(maps.Keys(t.threads)) { // main threads first, so that they get the pending signals
			if detach(thread) == nil || unix.PtraceInterrupt(thread) != nil {
				delete(t.threads, thread)
			}
		}
	})
	return t.wait() && len(t.threads) == 0
}

// detach releases a stopped thread. If it was about to receive a signal when it stopped, it gets that signal.
func detach(thread int) error {
	var info unix.Siginfo
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GETSIGINFO, uintptr(thread), 0, uintptr(unsafe.Pointer(&info)), 0, 0); errno != 0 {
		return errno
	}
	if info.Code>>8 == unix.PTRACE_EVENT_STOP {
		info.Signo = 0
	}
	return ptrace(unix.PTRACE_DETACH, thread, uintptr(info.Signo))
}

func ptrace(request uintptr, thread int, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, request, uintptr(thread), 0, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}

// works reports whether this system allows tracing. A child tries it first, because a seccomp filter
// such as systemd's @system-service kills the caller.
func (t *tracer) works() bool {
	if !t.isProbed {
		t.isProbed, t.isAllowed = true, probeTracing()
	}
	return t.isAllowed
}

func probeTracing() bool {
	pid, err := startSelf([]string{os.Args[0], probeCommand}, nil, nil, nil)
	if err != nil {
		return false
	}
	for probe := (process{pid: pid}); strings.Contains("RSD", probe.threadState(pid)); {
		time.Sleep(time.Millisecond)
	}
	wasTraced := process{pid: pid}.threadState(pid) == "t" // a signal has stopped it before it could exit
	_ = syscall.Kill(pid, syscall.SIGKILL)                 // a filter may have killed only its main thread
	var status syscall.WaitStatus
	for err = syscall.EINTR; err == syscall.EINTR; {
		_, err = syscall.Wait4(pid, &status, 0, nil)
	}
	return wasTraced || (err == nil && status.ExitStatus() == 0)
}

// probeMain asks its parent to trace it, which the same rules govern as PTRACE_SEIZE.
func probeMain() int {
	_ = unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Cur: 1, Max: 1}) // unlike 0, this also stops a core dump to a pipe
	if ptrace(unix.PTRACE_TRACEME, 0, 0) != nil {
		return 1
	}
	return 0
}
