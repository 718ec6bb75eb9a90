//go:build full && linux

package run

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// escapes lists ways for a process to leave its process group or its parent. Each one starts
// `sleep $N` in the background.
var escapes = []string{
	`sleep $N &`,
	`setsid sleep $N &`,
	`(setsid sleep $N &)`,
	`setsid sh -c "setsid sleep $N & exec setsid sleep $N" &`,
	`timeout 1000000 sleep $N &`,
	`bash -c "set -m; sleep $N & disown"`,
	`nohup sleep $N >/dev/null 2>&1 &`,
	`bash -c "trap '' TERM HUP INT; (setsid sleep $N &) ; (setsid sleep $N &)"`,
}

// countSleepers counts the running `sleep n` processes.
func countSleepers(n int) (count int) {
	found, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range found {
		pid, _ := strconv.Atoi(strings.Split(file, "/")[2])
		if text, _ := os.ReadFile(file); string(text) == fmt.Sprintf("sleep\x00%d\x00", n) && process.Alive(pid) {
			count++
		}
	}
	return count
}

// uniqueSleepSeconds returns a random duration that identifies one test's sleep processes.
func uniqueSleepSeconds() int { return 1_000_000_000 + rand.IntN(1_000_000_000) }

// everyEscape returns a script that runs all of the escapes that run must prevent, and the number
// of sleepers that it starts.
func everyEscape(n int) (script string, sleepers int) {
	list, sleepers := escapes, 10
	if portable { // only the members of the process group
		list, sleepers = []string{`sleep $N &`, `(trap '' TERM HUP INT; sleep $N &)`}, 2
	}
	return "N=" + strconv.Itoa(n) + "; " + strings.Join(list, "\n") + "\n", sleepers
}

// TestRunKilledOrStopped kills or stops `distlock run`, its watchdog, or both. The command and all
// its descendants must be dead before another client gets the lock. The lock-delay allows for a
// process that is not scheduled for several seconds. If such a stall costs the run its lock before
// the test signals it, the expected outcome is the same.
func TestRunKilledOrStopped(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	for name, disrupt := range map[string]func(s *process.Server, run, watchdog int){
		"run killed":      func(_ *process.Server, run, _ int) { syscall.Kill(run, syscall.SIGKILL) },
		"run stopped":     func(_ *process.Server, run, _ int) { syscall.Kill(run, syscall.SIGSTOP) },
		"watchdog killed": func(_ *process.Server, _, watchdog int) { syscall.Kill(watchdog, syscall.SIGKILL) },
		"watchdog stopped, and the lock broken": func(s *process.Server, _, watchdog int) {
			syscall.Kill(watchdog, syscall.SIGSTOP)
			s.Try("lock", "release", "job", "--force")
		},
		"both stopped for longer than the TTL": func(_ *process.Server, run, _ int) {
			syscall.Kill(-run, syscall.SIGSTOP)
			time.Sleep(ttl + ttl/2)
			syscall.Kill(-run, syscall.SIGCONT)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := process.StartServer(t, "--in-memory")
			n := uniqueSleepSeconds()
			script, sleepers := everyEscape(n)
			cmd := s.UntimedCommand("run", "job", "--ttl", ttl.String(), "--lock-delay", "12s", "--", "sh", "-c", script+"sleep 1000")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			ended := make(chan int, 1)
			go func() { ended <- process.ExitCode(cmd.Wait()) }()
			watchdog := 0
			process.WaitFor(t, t.Context(), func() bool {
				watchdog = watchdogOf(cmd.Process.Pid)
				return watchdog != 0 && countSleepers(n) == sleepers || len(ended) > 0
			})
			if len(ended) == 0 {
				disrupt(s, cmd.Process.Pid, watchdog)
			}
			out, err := s.UntimedCommand("run", "job", "--", "sh", "-c", fmt.Sprintf("pgrep -f '^sleep %d' | wc -l", n)).Output()
			if err != nil || strings.TrimSpace(string(out)) != "0" {
				t.Errorf("%s sleep processes were still running under the next holder (%v)", bytes.TrimSpace(out), err)
			}
			syscall.Kill(cmd.Process.Pid, syscall.SIGCONT)
			if code := <-ended; code != 76 && (name != "run killed" || code != 137) {
				t.Errorf("exit code %d, want 76", code)
			}
		})
	}
}

// watchdogOf returns the PID of a run's watchdog, or 0 if it has not started yet.
func watchdogOf(run int) (watchdog int) {
	var text []byte
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", run))
	for _, task := range tasks {
		more, _ := os.ReadFile(task)
		text = append(text, more...)
	}
	for _, field := range strings.Fields(string(text)) {
		if line, _ := os.ReadFile("/proc/" + field + "/cmdline"); bytes.Contains(line, []byte("\x00__guard\x00")) {
			watchdog, _ = strconv.Atoi(field)
		}
	}
	return watchdog
}

// TestRunKillsForkChain checks that run kills a chain of processes in which each one forks and
// exits before it can be inspected.
func TestRunKillsForkChain(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	script := t.TempDir() + "/chain"
	link := "setsid sh \"$0\" &\n"
	if portable {
		link = strings.TrimPrefix(link, "setsid ")
	}
	if err := os.WriteFile(script, []byte(link), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, code := s.Try("run", "job", "--", "sh", "-c", "sh "+script+"; sleep 0.2"); code != 0 && !strings.Contains(out, "killed unfinished") {
		t.Errorf("exit code %d: %s", code, out)
	}
	if out, _ := exec.Command("pgrep", "-f", script).Output(); len(out) > 0 {
		t.Errorf("still running: %s", out)
	}
}

// TestRunAsInit checks that as PID 1 of a container, distlock reaps orphans, forwards signals and
// exits with the command's exit code.
func TestRunAsInit(t *testing.T) {
	t.Parallel()
	process.NeedsRoot(t)
	s := process.StartServer(t, "--in-memory")
	script := `(setsid sh -c "sleep 0.1" &); (sh -c "sleep 0.1 &"); trap "exit 7" TERM; sleep 0.2; while ps -eo stat= | grep -q Z; do sleep 0.1; done; echo 0; kill -TERM 1; while :; do sleep 0.02; done`
	cmd := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--kill-child", "--mount-proc", process.Binary, "run", "job", "--", "sh", "-c", script)
	cmd.Env = s.UntimedCommand().Env
	out, err := cmd.Output()
	if code := process.ExitCode(err); code != 7 || !strings.HasPrefix(string(out), "0\n") {
		t.Errorf("exit code %d, want 7; output: %s", code, out)
	}
}

// rootEnv makes a setuid-root copy of the test binary switch to root, so that its caller is not
// permitted to kill it.
const rootEnv = "DISTLOCK_TEST_ROOT"

// daemonEnv makes that process also start its own session.
const daemonEnv = "DISTLOCK_TEST_DAEMON"

func becomeRoot(ready string) error {
	if os.Getenv(daemonEnv) != "" {
		if _, err := syscall.Setsid(); err != nil {
			return err
		}
	}
	if err := syscall.Setgid(0); err != nil {
		return err
	}
	if err := syscall.Setuid(0); err != nil {
		return err
	}
	if err := os.WriteFile(ready, []byte(strconv.Itoa(os.Getpid())), 0o666); err != nil {
		return err
	}
	time.Sleep(time.Hour)
	return nil
}

// runWithRootProcess returns an ordinary user's run, whose command starts a process as root and then runs the script in dir.
// That process writes its PID to the file "ready".
func runWithRootProcess(t *testing.T, s *process.Server, script string, flags ...string) (cmd *exec.Cmd, dir string) {
	process.NeedsRoot(t)
	dir, err := os.MkdirTemp("/var/tmp", "distlock-e2e") // a file system that honors setuid
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	root := copyExecutable(t, os.Args[0], dir+"/root")
	if err := errors.Join(os.Chmod(root, 0o755|os.ModeSetuid|os.ModeSetgid), os.Chmod(dir, 0o777)); err != nil {
		t.Fatal(err)
	}
	script = "./root ready >/dev/null 2>&1 & while ! test -e ready; do sleep 0.05; done; " + script
	cmd = s.UntimedCommand(slices.Concat([]string{"run", "job"}, flags, []string{"--", "sh", "-c", script})...)
	cmd.Path, cmd.Dir = copyExecutable(t, process.Binary, dir+"/distlock"), dir
	cmd.Env = append(cmd.Env, rootEnv+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	return cmd, dir
}

// TestRunWaitsForWhatItCannotKill stands for a step under sudo that outlives its script. The run keeps the lock
// until that process exits or the lock is lost.
func TestRunWaitsForWhatItCannotKill(t *testing.T) {
	t.Parallel()
	for name, wantCode := range map[string]int{"it exits": 5, "the lock is broken": 76} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := process.StartServer(t, "--in-memory")
			cmd, dir := runWithRootProcess(t, s, "exit 5", "--ttl", "1h")
			stderr, err := cmd.StderrPipe()
			if err := errors.Join(err, cmd.Start()); err != nil {
				t.Fatal(err)
			}
			pid := process.ReadPID(t, dir+"/ready")
			stop := sync.OnceFunc(func() { syscall.Kill(pid, syscall.SIGKILL) })
			defer stop()
			lines := bufio.NewReader(stderr)
			if line, _ := lines.ReadString('\n'); !strings.Contains(line, "waiting for unkillable process") {
				t.Fatalf("first message = %q, want one about the wait", line)
			}
			if out, code := s.Try("run", "job", "-n", "--", "true"); code != 75 {
				t.Errorf("another run: exit code %d, want 75: %s", code, out)
			}
			if wantCode == 76 {
				s.Must("lock", "break", "job")
			} else {
				stop()
			}
			rest, _ := io.ReadAll(lines)
			if code := process.ExitCode(cmd.Wait()); code != wantCode || bytes.Contains(rest, []byte("still held")) {
				t.Errorf("exit code %d and output %q, want %d", code, rest, wantCode)
			}
			s.Must("run", "job", "-n", "--", "true")
		})
	}
}
