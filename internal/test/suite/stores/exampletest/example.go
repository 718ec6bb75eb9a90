package exampletest

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

// Example is a program that works under a lock. Its patterns are regular expressions for lines of output, and an empty one matches nothing.
type Example struct {
	Command string // a shell command
	Dir     string // its working directory; the default is a new one for each run
	Lock    string

	// Working matches what the program prints once it holds the lock. It must then keep the lock until it loses it, or until
	// its standard input ends. Leave Working empty for a program that waits for the lock and finishes at once.
	Working string
	Success string // matches what the program prints only if its work has succeeded
	Stopped string // if set, the program must print this after the loss

	// Overtake, if set, raises the floor of the program's guard, as the next holder would.
	Overtake func(next fence.Pass) error
}

// crashed matches the output of a program that used a lock that it did not get.
const crashed = `^panic: |NullPointerException|\b(Name|Attribute|Type|Reference)Error\b`

// CheckBusy runs the example while another client holds its lock. It must wait or be refused, and do no work.
func (s *Server) CheckBusy(t *testing.T, e Example) {
	t.Helper()
	holder := s.acquire(t, e.Lock)
	defer holder.Release(t.Context())
	r := s.start(t, e)
	defer r.kill()
	r.await("request the lock", func() bool { return r.isWaiting() || r.wasRefusedAndExited() })
	r.forbid(e.Working, e.Success, crashed)
}

// CheckBroken breaks the example's lock, gives it to another client, and closes the example's standard input.
// The example must fail or wait for the lock again, and report no success.
func (s *Server) CheckBroken(t *testing.T, e Example) {
	t.Helper()
	r := s.startAndFreezeHolder(t, e)
	defer r.kill()
	check(t, s.Locks.Admin().Break(t.Context(), e.Lock, client.BreakRequest{By: "operator"}))
	next := s.acquire(t, e.Lock)
	defer next.Release(t.Context())
	if e.Working != "" {
		r.signal(syscall.SIGCONT) // it may be inside a guarded write, which would block Overtake
	}
	if e.Overtake != nil {
		check(t, e.Overtake(next.Pass()))
	}
	r.signal(syscall.SIGCONT)
	r.stdin.Close()

	if e.Stopped != "" {
		r.await("print "+e.Stopped, func() bool { return r.printed(e.Stopped) || r.printed(e.Success) })
	}
	r.await("stop", func() bool { return r.hasExited() || r.isWaiting() || r.printed(e.Success) })
	r.forbid(e.Success, crashed)
	if r.hasExited() && r.cmd.ProcessState.Success() {
		t.Errorf("the example exited with 0 after it lost %s:\n%s", e.Lock, r.output())
	}
}

// startAndFreezeHolder returns a run that holds its lock and is stopped by SIGSTOP.
func (s *Server) startAndFreezeHolder(t *testing.T, e Example) *run {
	t.Helper()
	if e.Working != "" {
		r := s.start(t, e)
		r.await("print "+e.Working, func() bool { return r.printed(e.Working) })
		r.freeze()
		return r
	}
	holder := s.acquire(t, e.Lock)
	r := s.start(t, e)
	r.await("wait for the lock", r.isWaiting)
	r.freeze()
	check(t, holder.Release(t.Context()))
	return r
}

func (s *Server) acquire(t *testing.T, name string) *client.Lock {
	t.Helper()
	lock, err := s.Locks.Acquire(t.Context(), name, client.Owner(operator))
	check(t, err)
	return lock
}

// operator is the owner of the test's own leases.
const operator = "operator"

// run is a running example.
type run struct {
	t      *testing.T
	locks  *client.Client
	lock   string
	cmd    *exec.Cmd
	stdin  io.Closer
	log    string // the file with its standard output and standard error
	exited chan struct{}
}

func (s *Server) start(t *testing.T, e Example) *run {
	dir := t.TempDir()
	log, err := os.Create(filepath.Join(dir, "output"))
	check(t, err)
	defer log.Close()
	if e.Dir != "" {
		dir = e.Dir
	}
	cmd := exec.Command("sh", "-ec", e.Command)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	cmd.Env = append(cmd.Environ(), s.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	r := &run{t: t, locks: s.Locks, lock: e.Lock, cmd: cmd, stdin: stdin, log: log.Name(), exited: make(chan struct{})}
	go func() {
		cmd.Wait()
		close(r.exited)
	}()
	t.Cleanup(func() { r.signal(syscall.SIGKILL) })
	return r
}

func (r *run) signal(signal syscall.Signal) {
	if !r.hasExited() {
		syscall.Kill(-r.cmd.Process.Pid, signal)
	}
}

// freeze sends SIGSTOP and waits until it has taken effect. The kernel gives the signal to one thread of each
// process, and the other threads keep running until that one is scheduled.
func (r *run) freeze() {
	r.t.Helper()
	r.signal(syscall.SIGSTOP)
	r.await("freeze", r.isFrozen)
}

// isFrozen reports whether the example's multithreaded processes have stopped. A single thread cannot outrun its
// signal, and may never appear as stopped: it can be a zombie, or a shell that waits in vfork for a stopped child.
func (r *run) isFrozen() bool {
	processes, err := exec.Command("ps", "-e", "-o", "pgid=,nlwp=,state=").Output()
	check(r.t, err)
	for line := range strings.Lines(string(processes)) {
		var group, threads int
		var state string
		_, err := fmt.Sscan(line, &group, &threads, &state)
		check(r.t, err)
		if group == r.cmd.Process.Pid && threads > 1 && state != "T" {
			return false
		}
	}
	return true
}

// kill ends the example and revokes its leases, so that the next run need not wait for them to expire.
func (r *run) kill() {
	r.signal(syscall.SIGKILL)
	<-r.exited
	for lease, err := range r.locks.Admin().LeasesOf(r.t.Context(), "", "") {
		check(r.t, err)
		if lease.Owner != operator {
			_ = r.locks.Admin().RevokeLease(r.t.Context(), lease.ID, client.RevokeRequest{By: operator}) // the lease may have ended with its connection
		}
	}
}

func (r *run) hasExited() bool {
	select {
	case <-r.exited:
		return true
	default:
		return false
	}
}

func (r *run) lockInfo() client.LockInfo {
	info, err := r.locks.Get(r.t.Context(), r.lock)
	check(r.t, err)
	return info
}

func (r *run) isWaiting() bool { return r.lockInfo().WaiterCount > 0 }

func (r *run) wasRefusedAndExited() bool { return r.hasExited() && r.lockInfo().Refusals != nil }

func (r *run) output() string {
	text, err := os.ReadFile(r.log)
	check(r.t, err)
	return string(text)
}

func (r *run) printed(pattern string) bool {
	return pattern != "" && regexp.MustCompile("(?m)"+pattern).MatchString(r.output())
}

func (r *run) forbid(patterns ...string) {
	r.t.Helper()
	for _, pattern := range patterns {
		if r.printed(pattern) {
			r.t.Errorf("the example printed %q without holding %s:\n%s", pattern, r.lock, r.output())
		}
	}
}

// await polls until done is true. It fails if the example exits first, or go test is about to time out.
func (r *run) await(action string, done func() bool) {
	r.t.Helper()
	deadline, hasDeadline := r.t.Deadline()
	for {
		exited := r.hasExited()
		if done() {
			return
		}
		outOfTime := hasDeadline && time.Until(deadline) < 5*time.Second
		if exited || outOfTime {
			r.t.Fatalf("the example did not %s:\n%s", action, r.output())
		}
		time.Sleep(10 * time.Millisecond)
	}
}
