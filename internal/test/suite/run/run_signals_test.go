//go:build full && linux

package run

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// echoSignals is a shell prefix that prints "INT" on each SIGINT and exits on SIGUSR1.
const echoSignals = `trap "echo INT" INT; trap "echo end; exit 0" USR1; echo up; `

// runInOwnGroup starts `distlock run` in its own process group, with a command that runs first and
// then loops forever. If around is given, the run is nested in that distlock command.
func runInOwnGroup(s *process.Server, name, first string, around ...string) (cmd *exec.Cmd, lines *bufio.Scanner) {
	s.T.Helper()
	cmd = s.UntimedCommand(append(around, "run", name, "--ttl", "1h", "--", "sh", "-c", first+"while :; do sleep 0.02; done")...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd, startWithLines(s.T, cmd)
}

// startWithLines starts a command, and returns a scanner for its standard output.
func startWithLines(t testing.TB, cmd *exec.Cmd) *bufio.Scanner {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	return bufio.NewScanner(out)
}

// expectOneSIGINT checks that echoSignals reports exactly one SIGINT. Signals sent to distlock
// before the SIGUSR1 arrive before it, so a duplicate would show up in the output.
func expectOneSIGINT(t *testing.T, cmd *exec.Cmd, lines *bufio.Scanner) {
	t.Helper()
	var printed []string
	for lines.Scan() {
		if printed = append(printed, lines.Text()); len(printed) == 1 {
			cmd.Process.Signal(syscall.SIGUSR1)
		}
	}
	if err := cmd.Wait(); err != nil || strings.Join(printed, " ") != "INT end" {
		t.Errorf("the command printed %q (%v)", printed, err)
	}
}

// TestRunEarlyGroupSignalArrivesOnce checks that a signal sent to the whole process group right
// after the command starts reaches the command exactly once.
func TestRunEarlyGroupSignalArrivesOnce(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for range 3 {
		cmd, lines := runInOwnGroup(s, "job", echoSignals+"kill -INT 0; ")
		lines.Scan()
		expectOneSIGINT(t, cmd, lines)
	}
}

// TestNestedRunGetsSignalOnce checks that a signal sent only to an outer run reaches the inner
// run's command exactly once, even though the inner run receives it too.
func TestNestedRunGetsSignalOnce(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for range 5 {
		cmd, lines := runInOwnGroup(s, "inner", echoSignals, "run", "outer", "--", process.Binary)
		lines.Scan()
		cmd.Process.Signal(syscall.SIGINT)
		expectOneSIGINT(t, cmd, lines)
	}
}

// brokenPipe returns the write end of a pipe whose read end is closed.
func brokenPipe(t *testing.T) *os.File {
	t.Helper()
	syscall.ForkLock.RLock() // a process forked now would keep the read end open until it execs
	defer syscall.ForkLock.RUnlock()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	t.Cleanup(func() { writer.Close() })
	return writer
}

// fullPipe returns the write end of a full pipe, which blocks like a terminal paused with Ctrl-S.
func fullPipe(t *testing.T) *os.File {
	t.Helper()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		reader.Close()
		writer.Close()
	})
	size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
	if err == nil {
		_, err = writer.Write(make([]byte, size))
	}
	if err != nil {
		t.Fatal(err)
	}
	return writer
}

// TestRunWithBlockedStderr checks that a blocked stderr does not delay starting the command,
// stopping it, or exiting.
func TestRunWithBlockedStderr(t *testing.T) {
	t.Parallel()
	// Redirect stderr, or the shell would block reporting the signal that killed its sleep.
	const script = `exec 2>/dev/null; trap "" TERM; trap "echo; exit 7" USR1; echo up; while :; do sleep 0.02; done`
	for name, x := range map[string]struct {
		args []string
		do   func(s *process.Server)
		code int
	}{
		"the lock is recalled": {[]string{"--ttl", "1h", "--recall-signal", "USR1"}, func(s *process.Server) { s.Must("lock", "release", "job", "--ask", "--within", "1h") }, 7},
		"the lock is broken":   {[]string{"--ttl", "1h"}, func(s *process.Server) { s.Must("lock", "release", "job", "--force") }, 76},
		// The signal is sent after half the TTL, and the command is killed just before the TTL expires.
		"no server responds": {[]string{"--ttl", "30s", "--warn-signal", "USR1"}, func(s *process.Server) { s.Signal(syscall.SIGSTOP) }, 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := process.StartServer(t, "--in-memory")
			s.Must("lock", "acquire", "job", "--ttl", "1h")
			cmd := s.UntimedCommand(slices.Concat([]string{"run", "job"}, x.args, []string{"--", "sh", "-c", script})...)
			cmd.Stderr = fullPipe(t)
			out, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			process.WaitFor(t, t.Context(), func() bool { // until run blocks writing its waiting notice
				waits, _ := exec.Command("ps", "-L", "-p", fmt.Sprint(cmd.Process.Pid), "-o", "wchan:30=").Output()
				return strings.Contains(string(waits), "pipe_write")
			})
			s.Must("lock", "release", "job", "--force")
			out.Read(make([]byte, 100))
			x.do(s)
			out.Read(make([]byte, 100)) // until the command exits
			s.Signal(syscall.SIGCONT)
			if code := process.ExitCode(cmd.Wait()); code != x.code {
				t.Errorf("exit code %d, want %d", code, x.code)
			}
		})
	}
}

// TestKeepaliveWithBlockedStdout checks that a blocked stdout does not stop renewals.
func TestKeepaliveWithBlockedStdout(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	var id int
	out := s.Must("lease", "grant", "--ttl", "20s")
	if _, err := fmt.Sscanf(out, "lease %d,", &id); err != nil {
		t.Fatal(err, out)
	}
	cmd := s.UntimedCommand("lease", "keepalive", fmt.Sprint(id))
	cmd.Stdout = fullPipe(t)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	renewals, before := 0, time.Duration(0)
	for renewals < 3 { // the first reading, the first renewal, and a renewal after the blocked write
		_, left, _ := strings.Cut(s.Must("lease", "get", fmt.Sprint(id)), ": ")
		now, err := time.ParseDuration(strings.Fields(left)[0])
		if err != nil {
			t.Fatal(err)
		}
		if now > before {
			renewals++
		}
		before = now
		time.Sleep(time.Second) // polling interval
	}
	cmd.Process.Signal(syscall.SIGTERM)
	cmd.Wait()
}

// TestServerWithBlockedStderr checks that a server whose log is not being read still serves
// requests and shuts down.
func TestServerWithBlockedStderr(t *testing.T) {
	t.Parallel()
	for what, stderr := range map[string]func(*testing.T) *os.File{"full pipe": fullPipe, "broken pipe": brokenPipe} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			s := &process.Server{T: t, Address: process.FreeAddress(t)}
			host, port, _ := strings.Cut(s.Address, ":")
			cmd := exec.CommandContext(t.Context(), process.Binary, "--address", host, "--port", port, "--in-memory")
			cmd.Stderr = stderr(t)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			s.Must("lock", "acquire", "job", "--wait", "1h")
			cmd.Process.Signal(syscall.SIGTERM)
			if err := cmd.Wait(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestRunWithBrokenStderr checks that a command keeps running, with its lock, after the reader of
// distlock's stderr has exited.
func TestRunWithBrokenStderr(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	// The run reports the recall and then signals its command. The shell's stderr is redirected,
	// or it would report the signal that killed its sleep to the broken pipe.
	cmd := s.UntimedCommand("run", "job", "--", "sh", "-c", `exec 2>/dev/null; trap "echo finished; exit 0" TERM; `+process.Binary+` lock release job --ask --within 1h >&2; while :; do sleep 0.02; done`)
	cmd.Stderr = brokenPipe(t)
	if out, err := cmd.Output(); err != nil || string(out) != "finished\n" {
		t.Errorf("%v: %q", err, out)
	}
}

// TestAcquireLeavesNothing checks that `lock acquire` leaves neither a waiter nor a hold behind if
// it is killed by a signal or cannot print the token.
func TestAcquireLeavesNothing(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	s.Must("lock", "acquire", "w", "--ttl", "1h")
	for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGTERM} {
		waits := s.UntimedCommand("lock", "acquire", "w", "--wait", "1h", "--ttl", "1h")
		if err := waits.Start(); err != nil {
			t.Fatal(err)
		}
		s.AwaitWaiter("w")
		waits.Process.Signal(sig)
		if code := process.ExitCode(waits.Wait()); code != 128+int(sig) {
			t.Errorf("%v: exit code %d", sig, code)
		}
		if text := s.Must("lock", "get", "w"); strings.Contains(text, "waits") {
			t.Errorf("%v: the waiter is still queued:\n%s", sig, text)
		}
	}
	s.Must("lock", "release", "w", "--force")
	cmd := s.UntimedCommand("lock", "acquire", "w", "--ttl", "1h")
	cmd.Stdout = brokenPipe(t)
	if err := cmd.Run(); err == nil {
		t.Error("the command succeeded without printing the token")
	}
	if text := s.Must("lock", "get", "w"); !strings.Contains(text, "free") {
		t.Errorf("the lock is held although the token was not printed:\n%s", text)
	}
}

// TestBlockedStdoutLeavesNothing checks that a command releases its lock or lease if it is
// interrupted while blocked printing the token or ID.
func TestBlockedStdoutLeavesNothing(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for _, args := range [][]string{{"lease", "grant", "--ttl", "1h"}, {"lock", "acquire", "w", "--ttl", "1h"}} {
		for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGQUIT} {
			cmd := s.UntimedCommand(args...)
			cmd.Stdout = fullPipe(t)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			process.WaitFor(t, t.Context(), func() bool { return s.Must("lease", "ls", "-o", "name") != "" })
			cmd.Process.Signal(sig)
			if code := process.ExitCode(cmd.Wait()); code != 128+int(sig) {
				t.Errorf("%v: exit code %d", args, code)
			}
			if kept := s.Must("lease", "ls", "-o", "name"); kept != "" {
				t.Errorf("%v: lease %q was left behind", args, kept)
			}
		}
	}
}

// TestGrantLeavesNothing interrupts `lease grant` at random times, and checks that the lease
// exists if and only if its ID was printed.
func TestGrantLeavesNothing(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	began := time.Now()
	printed := s.Must("lease", "grant", "--ttl", "1h")
	whole := time.Since(began)
	for seed := range explore.Seeds(t, 12) {
		random := rand.New(rand.NewPCG(seed, 0))
		var out bytes.Buffer
		cmd := s.UntimedCommand("lease", "grant", "--ttl", "1h")
		cmd.Stdout = &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(2 * random.Float64() * float64(whole)))
		cmd.Process.Signal([]os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT}[random.IntN(3)])
		if cmd.Wait() == nil {
			printed += out.String()
		}
		if kept := s.Must("lease", "ls", "-o", "name"); strings.Count(kept, "\n") != strings.Count(printed, "\n") {
			t.Errorf("seed %d: printed:\n%skept: %q", seed, printed, kept)
		}
	}
}
