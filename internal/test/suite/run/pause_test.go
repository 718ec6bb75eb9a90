//go:build full && linux

package run

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

// pausableJob is a run with --max-pause whose command waits for a file, and then creates another.
type pausableJob struct {
	*testing.T
	cmd      *exec.Cmd
	dir      string
	messages *bufio.Scanner
}

// startPausable starts a job under the named lock. wrapper is a command that runs the job's script.
func startPausable(s *process.Server, t *testing.T, name, maxPause string, wrapper ...string) *pausableJob {
	t.Helper()
	return startPausableWithTTL(s, t, name, "10s", maxPause, wrapper...)
}

func startPausableWithTTL(s *process.Server, t *testing.T, name, ttl, maxPause string, wrapper ...string) *pausableJob {
	t.Helper()
	j := &pausableJob{T: t, dir: t.TempDir()}
	args := append([]string{"run", name, "--ttl", ttl, "--max-pause", maxPause, "--"}, wrapper...)
	// For a foreground command, dash uses vfork, during which the portable code cannot pause it.
	j.cmd = s.UntimedCommand(append(args, "sh", "-c", `cd "$0"; echo $$ >pid; until test -e finish; do sleep 0.1 & wait; done; >finished`, j.dir)...)
	j.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	stderr, err := j.cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := j.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.cmd.Process.Kill() })
	hang := time.AfterFunc(5*time.Minute, func() { _ = j.cmd.Process.Kill() }) // so that await fails with what it has seen
	t.Cleanup(func() { hang.Stop() })
	j.messages = bufio.NewScanner(stderr)
	process.ReadPID(t, j.dir+"/pid")
	return j
}

// startWithoutPtrace starts a job under a seccomp filter that kills a process for calling ptrace, as systemd's do.
func startWithoutPtrace(s *process.Server, t *testing.T, name string) *pausableJob {
	t.Helper()
	runtime.LockOSThread() // the filter applies to this thread, which ends with the test
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the system call's number
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_PTRACE, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_KILL_THREAD},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Fatal(errno)
	}
	return startPausable(s, t, name, "1h")
}

// await returns once the run has printed a line with the text.
func (j *pausableJob) await(text string) {
	j.Helper()
	var seen []string
	for j.messages.Scan() {
		if strings.Contains(j.messages.Text(), text) {
			return
		}
		seen = append(seen, j.messages.Text())
	}
	j.Fatalf("%s printed %q, want a line with %q", j.cmd.Args[2], seen, text)
}

// allowFinish lets the script finish as soon as it runs.
func (j *pausableJob) allowFinish() {
	j.Helper()
	if err := os.WriteFile(filepath.Join(j.dir, "finish"), nil, 0o600); err != nil {
		j.Fatal(err)
	}
}

// expectExit checks the last message and the exit code, and that the script finished only if the code is 0.
func (j *pausableJob) expectExit(message string, want int) {
	j.Helper()
	j.await(message)
	code := process.ExitCode(j.cmd.Wait())
	_, err := os.Stat(filepath.Join(j.dir, "finished"))
	if finished := err == nil; code != want || finished != (want == 0) {
		j.Errorf("%s: exit code %d, finished %t; want exit code %d", j.cmd.Args[2], code, finished, want)
	}
}

// TestRunPausesDuringOutage puts several jobs through one outage that lasts beyond their deadline.
func TestRunPausesDuringOutage(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--data-dir", t.TempDir())
	survivors := []*pausableJob{startPausable(s, t, "plain", "1h")}
	if !portable {
		survivors = append(survivors, startPausable(s, t, "outer", "1h", s.UntimedCommand("run", "inner", "--ttl", "15s", "--max-pause", "1h", "--").Args...))
	}
	interrupted := startPausable(s, t, "interrupted", "1h")
	impatient := startPausable(s, t, "impatient", "5s") // ends after the others' deadline
	continued := startWithoutPtrace(s, t, "continued")
	s.Kill()
	for _, j := range append(survivors, interrupted, impatient) {
		j.await("paused the command")
		j.allowFinish()
		_ = j.cmd.Process.Signal(syscall.SIGCONT) // the run must not forward it
		if !portable {
			_ = syscall.Kill(-j.cmd.Process.Pid, syscall.SIGCONT)
		}
	}
	_ = syscall.Kill(-interrupted.cmd.Process.Pid, syscall.SIGINT)
	interrupted.expectExit("killed the paused command", 130)
	continued.await("so a pause uses SIGSTOP")
	continued.await("paused the command")
	_ = syscall.Kill(process.ReadPID(t, continued.dir+"/pid"), syscall.SIGCONT)
	continued.expectExit("another process continued the paused command", 76)
	impatient.expectExit(`no server confirmed lock "impatient" within --max-pause 5s`, 76)
	s.Start()
	for _, j := range survivors {
		j.expectExit("resumed the command", 0)
	}
}

// TestRunPausedCommandNeverFollowsSuccessor stops the run itself, so that its lease expires.
func TestRunPausedCommandNeverFollowsSuccessor(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	j := startPausable(s, t, "job", "1h")
	if err := proctest.Stop(j.cmd.Process); err != nil {
		t.Fatal(err)
	}
	s.Must("run", "job", "--", "touch", j.dir+"/finish")
	if err := j.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	j.expectExit(`lock "job" lost`, 76)
}

// TestRunTerminatesWhatItCannotPause stands for a command under sudo.
func TestRunTerminatesWhatItCannotPause(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	cmd, dir := runWithRootProcess(t, s, `trap 'echo cleaning up; exit' TERM; echo $$ >pid; wait`, "--ttl", "10s", "--max-pause", "1h")
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	root := process.ReadPID(t, dir+"/ready")
	defer syscall.Kill(root, syscall.SIGKILL)
	process.ReadPID(t, dir+"/pid")
	s.Kill()
	code := process.ExitCode(cmd.Wait())
	if got := output.String(); code != 76 || !strings.Contains(got, "cannot pause process") || !strings.Contains(got, "cleaning up") {
		t.Errorf("exit code %d and output %q, want 76, the process that cannot be paused, and the command's handler", code, got)
	}
}
