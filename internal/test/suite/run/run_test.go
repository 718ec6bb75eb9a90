//go:build full && linux

package run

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

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/proctest"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// startRun starts `distlock run` without waiting for it.
func startRun(s *process.Server, output *bytes.Buffer, args ...string) *exec.Cmd {
	s.T.Helper()
	cmd := s.UntimedCommand(append([]string{"run"}, args...)...)
	if output != nil {
		cmd.Stdout, cmd.Stderr = output, output
	}
	if err := cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	return cmd
}

// TestRunSignalDuringStartup checks that a signal terminates a run no matter when it arrives, and
// whether it is sent to the process group or only to distlock.
func TestRunSignalDuringStartup(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--in-memory")
	began := time.Now()
	srv.Must("run", "one", "--", "true")
	whole := time.Since(began)
	for seed := range explore.Seeds(t, 12) {
		random := rand.New(rand.NewPCG(seed, 0))
		var output bytes.Buffer
		cmd := srv.UntimedCommand("run", fmt.Sprint(seed), "--", "sleep", "1000")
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
		if code := process.ExitCode(cmd.Wait()); code != 130 {
			t.Errorf("seed %d: exit code %d: %s", seed, code, &output)
		}
	}
}

// TestRunSerializesCommands checks that each command starts only after the previous one has
// exited, and gets a higher token.
func TestRunSerializesCommands(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--in-memory")
	log := filepath.Join(t.TempDir(), "log")
	script := `echo "start $DISTLOCK_TOKEN $DISTLOCK_NAME" >>` + log + `; sleep 0.1; echo "end $DISTLOCK_TOKEN" >>` + log
	var commands []*exec.Cmd
	for range 3 {
		commands = append(commands, startRun(srv, nil, "job", "--", "sh", "-c", script))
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

// TestRunWithoutServer checks that when the server hangs or is down for longer than the TTL, run
// kills the command and its children even if they ignore SIGTERM, reports why, and exits with 76.
func TestRunWithoutServer(t *testing.T) {
	t.Parallel()
	for name, sig := range map[string]syscall.Signal{"stopped": syscall.SIGSTOP, "killed": syscall.SIGKILL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := process.StartServer(t, "--in-memory")
			dir := t.TempDir()
			var output bytes.Buffer
			cmd := startRun(srv, &output, "job", "--ttl", "20s", "--", "sh", "-c",
				`trap "" TERM; sh -c 'trap "" TERM; echo $$ >`+dir+`/grandchild; while :; do sleep 0.1; done' & echo $$ >`+dir+`/child; while :; do sleep 0.1; done`)
			child, grandchild := process.ReadPID(t, dir+"/child"), process.ReadPID(t, dir+"/grandchild")
			srv.Signal(sig)
			if code := process.ExitCode(cmd.Wait()); code != 76 {
				t.Errorf("exit code %d, want 76", code)
			}
			if process.Alive(child) || process.Alive(grandchild) {
				t.Error("the run exited before its command")
			}
			if got := output.String(); !strings.HasSuffix(got, "the command was stopped\n") {
				t.Errorf("output:\n%s", got)
			}
		})
	}
}

// TestRunServerHangs checks that a command with -n or a short -w gives up on a server that accepts
// connections but does not respond.
func TestRunServerHangs(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--in-memory")
	if err := proctest.Stop(srv.Cmd.Process); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for _, args := range [][]string{{"run", "job", "-n", "--", "true"}, {"run", "job", "-w", "1", "--", "true"}, {"lock", "acquire", "job", "-w", "1"}} {
		all.Go(func() {
			out, err := srv.Command(t.Context(), args...).CombinedOutput()
			if process.ExitCode(err) != 1 || !strings.Contains(string(out), "no server answered in time: "+srv.Address) {
				t.Errorf("%v: %v: %s", args, err, out)
			}
		})
	}
	all.Wait()
}

// TestRunAnotherCluster checks that run reports its lock as lost when a different cluster responds
// at the server's address. That cluster's holder, which has the same lock name, lease ID and token,
// must keep its lock.
func TestRunAnotherCluster(t *testing.T) {
	t.Parallel()
	another := rig.StoreFromOne(t)
	srv := process.StartServer(t, "--data-dir", another)
	if out := srv.Must("lock", "acquire", "job", "--ttl", "1h"); !strings.Contains(out, "token 1, lease 1") {
		t.Fatal(out)
	}
	srv.Kill()
	srv.Args = []string{"--data-dir", rig.StoreFromOne(t)}
	srv.Start()
	started := t.TempDir() + "/started"
	var output bytes.Buffer
	cmd := startRun(srv, &output, "job", "--ttl", "30s", "--", "sh", "-c", "echo $$ >"+started+"; sleep 1000")
	process.ReadPID(t, started)
	srv.Kill()
	srv.Args = []string{"--data-dir", another}
	srv.Start()
	if code := process.ExitCode(cmd.Wait()); code != 76 {
		t.Errorf("exit code %d, want 76", code)
	}
	if out := srv.Must("lock", "get", "job"); !strings.Contains(out, "held") {
		t.Errorf("the lock in the other cluster: %s", out)
	}
	if got := output.String(); !strings.Contains(got, "distlock: the cluster ID changed from ") {
		t.Error(got)
	}
}

// TestRunHoldAtLeastInterrupted checks that a signal cuts short the --hold-at-least wait but
// leaves the lock closed, so that the next run cannot start immediately.
func TestRunHoldAtLeastInterrupted(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	file := filepath.Join(t.TempDir(), "pid")
	var stderr bytes.Buffer
	cmd := startRun(s, &stderr, "cron", "--hold-at-least", "1h", "--ttl", "1h", "--", "sh", "-c", "echo $$ >"+file)
	pid := process.ReadPID(t, file)
	process.WaitFor(t, t.Context(), func() bool { return !process.Alive(pid) })
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var err error
	// Keep signaling, because a signal that arrives before run notices the command's exit is meant
	// for the command. An extra signal after the notice kills the run (exit code 143).
	process.WaitFor(t, t.Context(), func() bool {
		cmd.Process.Signal(syscall.SIGTERM)
		select {
		case err = <-ended:
			return true
		default:
			return false
		}
	})
	code := process.ExitCode(err)
	if another := code == 143; !another && (code != 0 || !strings.Contains(stderr.String(), "is closed for another ")) {
		t.Errorf("exit code %d, want the command's exit code 0: %s", code, &stderr)
	}
	if out, code := s.Try("run", "cron", "-n", "--", "true"); code != 75 {
		t.Errorf("the next run: exit code %d: %s", code, out)
	}
}

// copyExecutable copies a program with cp. If this process wrote the copy, a child forked in the
// meantime would inherit the open file, and running the copy would fail with ETXTBSY.
func copyExecutable(t *testing.T, from, to string) string {
	t.Helper()
	if out, err := exec.Command("cp", from, to).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return to
}

// TestRunKeepsWaitingAfterRestore checks that a restore, which revokes every lease, does not cancel a waiting run.
func TestRunKeepsWaitingAfterRestore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := process.StartServer(t, "--data-dir", dir+"/old")
	s.Must("lock", "acquire", "job", "--ttl", "1h")
	var output bytes.Buffer
	cmd := startRun(s, &output, "job", "--ttl", "1h", "--", "true")
	s.AwaitWaiter("job")
	s.Must("cluster", "backup", dir+"/saved")
	s.Kill()
	s.Must("cluster", "restore", dir+"/saved", "--data-dir", dir+"/new", "--holders-stopped")
	s.Args = []string{"--data-dir", dir + "/new"}
	s.Start()
	if err := cmd.Wait(); err != nil {
		t.Errorf("the run failed with %v: %s", err, &output)
	}
}
