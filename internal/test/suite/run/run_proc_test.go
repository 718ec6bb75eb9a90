//go:build full && linux && !portable

package run

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// witnessOf returns the PID of a run's witness process and whether it is stopped.
func witnessOf(run int) (pid int, stopped bool) {
	out, _ := exec.Command("ps", "--ppid", fmt.Sprint(run), "-o", "pid=,stat=,comm=").Output()
	for line := range strings.Lines(string(out)) {
		if fields := strings.Fields(line); fields[2] == "lock-witness" {
			fmt.Sscan(fields[0], &pid)
			return pid, strings.HasPrefix(fields[1], "T")
		}
	}
	return 0, false
}

// TestRunRestoresWitness checks that run restores a witness that was killed, or stopped along with
// its process group, so that a signal still reaches the command exactly once.
func TestRunRestoresWitness(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for name, do := range map[string]func(t *testing.T, run, witness int){
		"killed": func(t *testing.T, run, witness int) {
			syscall.Kill(witness, syscall.SIGKILL)
			process.WaitFor(t, t.Context(), func() bool {
				now, _ := witnessOf(run)
				return now != 0 && now != witness
			})
		},
		"stopped": func(t *testing.T, run, _ int) {
			syscall.Kill(-run, syscall.SIGSTOP)
			process.WaitFor(t, t.Context(), func() bool {
				_, stopped := witnessOf(run)
				return stopped
			})
			syscall.Kill(run, syscall.SIGCONT)
			process.WaitFor(t, t.Context(), func() bool {
				_, stopped := witnessOf(run)
				return !stopped
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd, lines := runInOwnGroup(s, name, echoSignals)
			lines.Scan()
			run := cmd.Process.Pid
			witness, _ := witnessOf(run)
			if witness == 0 {
				t.Fatal("there is no witness")
			}
			do(t, run, witness)
			syscall.Kill(-run, syscall.SIGINT)
			expectOneSIGINT(t, cmd, lines)
		})
	}
}

// TestRunBinaryReplaced checks that a waiting run still works after an upgrade replaces its binary.
func TestRunBinaryReplaced(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	s.Must("lock", "acquire", "job", "--ttl", "1h")
	own := copyExecutable(t, process.Binary, t.TempDir()+"/distlock")
	cmd := s.UntimedCommand("run", "job", "--", "echo", "ran")
	cmd.Path = own
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.AwaitWaiter("job")
	if err := os.Remove(own); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(own, []byte("#!/bin/sh\necho another program\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s.Must("lock", "release", "job", "--force")
	if err := cmd.Wait(); err != nil || out.String() != "ran\n" {
		t.Errorf("%v: %q", err, out.String())
	}
}

// TestRunRejectsForeignProc checks that run reports an error instead of starting the command if
// /proc would not show its descendants.
func TestRunRejectsForeignProc(t *testing.T) {
	t.Parallel()
	process.NeedsRoot(t)
	s := process.StartServer(t, "--in-memory")
	cmd := exec.Command("unshare", "--pid", "--fork", process.Binary, "run", "job", "--", "echo", "never")
	cmd.Env = s.UntimedCommand().Env
	out, err := cmd.CombinedOutput()
	if want := "distlock: distlock run: /proc belongs to another PID namespace"; process.ExitCode(err) != 1 || !strings.HasPrefix(string(out), want) {
		t.Errorf("%v: %s", err, out)
	}
}

// TestTerminalCommandStopsItself checks that the shell regains the terminal when the command stops
// itself, as it would without distlock.
func TestTerminalCommandStopsItself(t *testing.T) {
	s, x := terminalTest(t)
	x.command("distlock run t --ttl 1h -- sh -c 'kill -STOP $$; echo resumed'")
	x.await(`suspended; lock "t" will be lost in`)
	x.await(`Stopped`)
	x.await(`ready\$ `)
	x.command("fg")
	x.await(`\nresumed\r\n`)
	x.await(`ready\$ `)
	awaitFree(s, "t")
}
