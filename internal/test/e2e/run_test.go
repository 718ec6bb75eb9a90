//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/explore"
	"github.com/distlock/distlock/internal/test/proctest"
)

// run starts `distlock run` and returns it running.
func (s *server) run(output *bytes.Buffer, args ...string) *exec.Cmd {
	s.t.Helper()
	cmd := s.patient(append([]string{"run"}, args...)...)
	if output != nil {
		cmd.Stdout, cmd.Stderr = output, output
	}
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	return cmd
}

// waits waits until the lock has a waiter.
func (s *server) waits(name string) {
	s.t.Helper()
	waitFor(s.t, s.t.Context(), func() bool { return strings.Contains(s.must("lock", "get", name), "waits") })
}

// alive reports whether a process runs; a zombie does not.
func alive(pid int) bool {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return false
	}
	rest := string(stat[bytes.LastIndexByte(stat, ')')+1:])
	return !strings.HasPrefix(strings.TrimSpace(rest), "Z")
}

// readPID waits for a file with a process id.
func readPID(t *testing.T, file string) int {
	t.Helper()
	var pid int
	waitFor(t, t.Context(), func() bool {
		text, err := os.ReadFile(file)
		if err != nil {
			return false
		}
		pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		return err == nil
	})
	return pid
}

// TestRunSignalAtItsStart: a signal ends a run whenever it arrives, whether its whole
// group gets it or distlock alone.
func TestRunSignalAtItsStart(t *testing.T) {
	t.Parallel()
	srv := startServer(t, "--in-memory")
	began := time.Now()
	srv.must("run", "one", "--", "true")
	whole := time.Since(began)
	for seed := range explore.Seeds(t, 12) {
		random := rand.New(rand.NewPCG(seed, 0))
		var output bytes.Buffer
		cmd := srv.patient("run", fmt.Sprint(seed), "--", "sleep", "1000")
		cmd.Stderr, cmd.SysProcAttr = &output, &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(2 * random.Float64() * float64(whole)))
		to := cmd.Process.Pid
		if random.IntN(2) == 0 {
			to = -to
		}
		syscall.Kill(to, syscall.SIGINT)
		if code := exitCode(cmd.Wait()); code != 130 {
			t.Errorf("seed %d: exit code %d: %s", seed, code, &output)
		}
	}
}

// TestRunOneAfterTheOther: the second command starts only when the first has
// ended, and has the higher token.
func TestRunOneAfterTheOther(t *testing.T) {
	t.Parallel()
	srv := startServer(t, "--in-memory")
	log := filepath.Join(t.TempDir(), "log")
	script := `echo "start $DISTLOCK_TOKEN $DISTLOCK_NAME" >>` + log + `; sleep 0.1; echo "end $DISTLOCK_TOKEN" >>` + log
	var commands []*exec.Cmd
	for range 3 {
		commands = append(commands, srv.run(nil, "job", "--", "sh", "-c", script))
	}
	for _, cmd := range commands {
		if err := cmd.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if len(lines) != 6 {
		t.Fatalf("log:\n%s", text)
	}
	last := 0
	for i := 0; i < len(lines); i += 2 {
		start, end := strings.Fields(lines[i]), strings.Fields(lines[i+1])
		token, err := strconv.Atoi(start[1])
		if err != nil || start[0] != "start" || start[2] != "job" || end[0] != "end" || end[1] != start[1] || token <= last {
			t.Fatalf("log:\n%s", text)
		}
		last = token
	}
}

// TestRunWithoutServer: when the server hangs or is gone for longer than the TTL, the
// command and its children are killed, even if they ignore SIGTERM. The run reports why,
// with exit code 76.
func TestRunWithoutServer(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"stopped": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := startServer(t, "--in-memory")
			dir := t.TempDir()
			var output bytes.Buffer
			cmd := srv.run(&output, "job", "--ttl", "20s", "--", "sh", "-c",
				`trap "" TERM; sh -c 'trap "" TERM; echo $$ >`+dir+`/grandchild; while :; do sleep 0.1; done' & echo $$ >`+dir+`/child; while :; do sleep 0.1; done`)
			child, grandchild := readPID(t, dir+"/child"), readPID(t, dir+"/grandchild")
			srv.signal(sig)
			if code := exitCode(cmd.Wait()); code != 76 {
				t.Errorf("exit code %d, want 76", code)
			}
			if alive(child) || alive(grandchild) {
				t.Error("the run has ended before its command")
			}
			if got := output.String(); !strings.HasSuffix(got, "the command was stopped\n") {
				t.Errorf("output:\n%s", got)
			}
		})
	}
}

// TestRunServerHangs: a run that does not wait for the lock, or not for long, does not
// wait for a server that accepts connections and does not answer.
func TestRunServerHangs(t *testing.T) {
	t.Parallel()
	srv := startServer(t, "--in-memory")
	if err := proctest.Stop(srv.cmd.Process); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for _, args := range [][]string{{"run", "job", "-n", "--", "true"}, {"run", "job", "-w", "1", "--", "true"}, {"lock", "acquire", "job", "-w", "1"}} {
		all.Go(func() {
			out, err := srv.command(t.Context(), args...).CombinedOutput()
			if exitCode(err) != 1 || !strings.Contains(string(out), "no server answered in time: "+srv.address) {
				t.Errorf("%v: %v: %s", args, err, out)
			}
		})
	}
	all.Wait()
}

// TestRunAnotherCluster: when another cluster answers at the server's address, the run
// reports that its lock is lost. The holder of the same lock there, with the same lease id
// and token, keeps it.
func TestRunAnotherCluster(t *testing.T) {
	t.Parallel()
	another := t.TempDir()
	srv := startServer(t, "--data-dir", another)
	if out := srv.must("lock", "acquire", "job", "--ttl", "1h"); !strings.Contains(out, "token 1, lease 1") {
		t.Fatal(out)
	}
	srv.kill()
	srv.args = []string{"--data-dir", t.TempDir()}
	srv.start()
	started := t.TempDir() + "/started"
	var output bytes.Buffer
	cmd := srv.run(&output, "job", "--ttl", "30s", "--", "sh", "-c", "echo $$ >"+started+"; sleep 1000")
	readPID(t, started)
	srv.kill()
	srv.args = []string{"--data-dir", another}
	srv.start()
	if code := exitCode(cmd.Wait()); code != 76 {
		t.Errorf("exit code %d, want 76", code)
	}
	if out := srv.must("lock", "get", "job"); !strings.Contains(out, "held") {
		t.Errorf("the lock in the other cluster: %s", out)
	}
	if got := output.String(); !strings.Contains(got, "distlock: another cluster answers: it was ") {
		t.Error(got)
	}
}

// TestRunHoldAtLeastEndedBySignal: a signal ends the wait after the command, and
// leaves the lock to expire, so that the next run does not start at once.
func TestRunHoldAtLeastEndedBySignal(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	file := filepath.Join(t.TempDir(), "pid")
	var stderr bytes.Buffer
	cmd := s.run(&stderr, "cron", "--hold-at-least", "1h", "--ttl", "1h", "--", "sh", "-c", "echo $$ >"+file)
	pid := readPID(t, file)
	waitFor(t, t.Context(), func() bool { return !alive(pid) })
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var err error
	// A signal before the run has noticed that is for the command, and another after it has
	// said that the lock expires ends the run at once.
	waitFor(t, t.Context(), func() bool {
		cmd.Process.Signal(syscall.SIGTERM)
		select {
		case err = <-ended:
			return true
		default:
			return false
		}
	})
	code := exitCode(err)
	if another := code == 143; !another && (code != 0 || !strings.Contains(stderr.String(), "not released, and expires in ")) {
		t.Errorf("exit code %d, want that of the command, 0: %s", code, &stderr)
	}
	if out, code := s.try("run", "cron", "-n", "--", "true"); code != 75 {
		t.Errorf("the next run: exit code %d: %s", code, out)
	}
}

// copyOf copies a program. Another process does it: while this one has the copy open for
// writing, a process that it starts inherits that, and the copy cannot be run.
func copyOf(t *testing.T, from, to string) string {
	t.Helper()
	if out, err := exec.Command("cp", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return to
}

// TestRunBinaryReplaced: an upgrade replaces the binary while a run waits for its lock.
func TestRunBinaryReplaced(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	s.must("lock", "acquire", "job", "--ttl", "1h")
	own := copyOf(t, binary, t.TempDir()+"/distlock")
	cmd := s.patient("run", "job", "--", "echo", "ran")
	cmd.Path = own
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.waits("job")
	if err := os.Remove(own); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(own, []byte("#!/bin/sh\necho another program\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	s.must("lock", "release", "job", "--force")
	if err := cmd.Wait(); err != nil || out.String() != "ran\n" {
		t.Errorf("%v: %q", err, out.String())
	}
}
