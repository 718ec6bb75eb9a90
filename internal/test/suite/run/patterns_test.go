//go:build full && linux

package run

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// selectInSession returns the processes of a session that pgrep selects with the given arguments.
func selectInSession(session int, args ...string) (pids []int) {
	out, _ := exec.Command("pgrep", append([]string{"-s", fmt.Sprint(session)}, args...)...).Output() // it fails if nothing matches
	for _, field := range strings.Fields(string(out)) {
		var pid int
		if _, err := fmt.Sscan(field, &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// TestRunKilledByPattern kills a job as pkill -9 would, and checks that the watchdog survives to kill the job's child.
func TestRunKilledByPattern(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for name, pattern := range map[string][]string{
		"script":       {"-f", "backup.sh"},
		"script name":  {"backup"},
		"argument":     {"-f", "tenant=acme"},
		"lock":         {"-f", "nightly"},
		"TTL":          {"-f", "17m0s"},
		"digit":        {"-f", "[0-9]s|[0-9] [0-9]"},
		"program":      {"-f", "distlock"},
		"program name": {"distlock"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, n, lock := t.TempDir(), uniqueSleepSeconds(), "nightly/"+name
			if out, err := exec.Command("sh", "-c", `printf '#!/bin/sh\nsleep %s; exit 1\n' $1 >"$0"; chmod +x "$0"`,
				dir+"/backup.sh", fmt.Sprint(n)).CombinedOutput(); err != nil { // see copyExecutable
				t.Fatalf("%v: %s", err, out)
			}
			cmd := s.UntimedCommand("run", lock, "--ttl", "1h17m0s", "--", dir+"/backup.sh", "--tenant=acme")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			process.WaitFor(t, t.Context(), func() bool { return countSleepers(n) == 1 })
			selected := selectInSession(cmd.Process.Pid, pattern...)
			if watchdog := watchdogOf(cmd.Process.Pid); watchdog == 0 || len(selected) == 0 || slices.Contains(selected, watchdog) {
				t.Fatalf("pgrep %q selects %v, want some processes, but not the watchdog %d", pattern, selected, watchdog)
			}
			for _, pid := range selected {
				_ = syscall.Kill(pid, syscall.SIGKILL) // the watchdog may have been quicker
			}
			process.WaitFor(t, t.Context(), func() bool { return countSleepers(n) == 0 })
			if cmd.Wait() == nil {
				t.Error("the killed run succeeded")
			}
		})
	}
}

// TestRunKeepsArgumentsAndEnvironment checks that the way to the command changes none of its words, however odd
// or many they are, and adds no variable beyond the documented ones.
func TestRunKeepsArgumentsAndEnvironment(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	args := append([]string{"", "a b", "line\ndeadline 1\n", "\xff", "%d", ""}, slices.Repeat([]string{strings.Repeat("x", 1000)}, 200)...)
	out, err := s.UntimedCommand(append([]string{"run", "job", "--", "printf", "<%s>"}, args...)...).Output()
	if want := "<" + strings.Join(args, "><") + ">"; err != nil || string(out) != want {
		t.Errorf("the command printed %.80q (%v), want %.80q", out, err, want)
	}
	cmd := s.UntimedCommand("run", "job", "--", "env", "-0")
	tmp := t.TempDir()
	cmd.Env = append(cmd.Env, "TMPDIR="+tmp)
	if out, err = cmd.Output(); err != nil {
		t.Fatal(err)
	}
	help := s.Must("run", "--help")
	for variable := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		name, _, _ := strings.Cut(variable, "=")
		if !slices.Contains(cmd.Env, variable) && !strings.Contains(help, "\n  "+name+" ") && name != "DISTLOCK_HELD" {
			t.Errorf("the command got the undocumented variable %s", variable)
		}
	}
	if left, _ := os.ReadDir(tmp); len(left) > 0 {
		t.Errorf("the run left %v in the temporary directory", left)
	}
}
