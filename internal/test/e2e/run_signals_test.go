//go:build linux

package e2e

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

	"github.com/distlock/distlock/internal/test/explore"
)

// counting is a command that says "INT" at each SIGINT, and ends at SIGUSR1.
const counting = `trap "echo INT" INT; trap "echo end; exit 0" USR1; echo up; `

// grouped starts `distlock run` in a process group of its own, with a command that
// goes on for ever after what it does first, inside another command of distlock's if
// there is one around it.
func (s *server) grouped(name, first string, around ...string) (cmd *exec.Cmd, lines *bufio.Scanner) {
	s.t.Helper()
	cmd = s.patient(append(around, "run", name, "--ttl", "1h", "--", "sh", "-c", first+"while :; do sleep 0.02; done")...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return cmd, bufio.NewScanner(out)
}

// once reads what counting says about one SIGINT. What was sent to distlock before
// SIGUSR1 has come before it.
func once(t *testing.T, cmd *exec.Cmd, lines *bufio.Scanner) {
	t.Helper()
	var said []string
	for lines.Scan() {
		if said = append(said, lines.Text()); len(said) == 1 {
			cmd.Process.Signal(syscall.SIGUSR1)
		}
	}
	if err := cmd.Wait(); err != nil || strings.Join(said, " ") != "INT end" {
		t.Errorf("the command said %q (%v)", said, err)
	}
}

// TestRunGroupSignalAtOnce: a signal that the whole group gets when the command has
// hardly begun reaches it once.
func TestRunGroupSignalAtOnce(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	for range 3 {
		cmd, lines := s.grouped("job", counting+"kill -INT 0; ")
		lines.Scan()
		once(t, cmd, lines)
	}
}

// TestRunInRunGetsSignalOnce: a signal to a run alone reaches the command of a run
// inside it once, though the inner run gets it too.
func TestRunInRunGetsSignalOnce(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	for range 5 {
		cmd, lines := s.grouped("inner", counting, "run", "outer", "--", binary)
		lines.Scan()
		cmd.Process.Signal(syscall.SIGINT)
		once(t, cmd, lines)
	}
}

// witnessOf is the witness of a run, and whether it is stopped.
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

// TestRunWitnessComesBack: a witness that was killed, or stopped with its whole
// group, is there again: a signal reaches the command once.
func TestRunWitnessComesBack(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	for name, do := range map[string]func(t *testing.T, run, witness int){
		"killed": func(t *testing.T, run, witness int) {
			syscall.Kill(witness, syscall.SIGKILL)
			waitFor(t, t.Context(), func() bool {
				now, _ := witnessOf(run)
				return now != 0 && now != witness
			})
		},
		"stopped": func(t *testing.T, run, _ int) {
			syscall.Kill(-run, syscall.SIGSTOP)
			waitFor(t, t.Context(), func() bool {
				_, stopped := witnessOf(run)
				return stopped
			})
			syscall.Kill(run, syscall.SIGCONT)
			waitFor(t, t.Context(), func() bool {
				_, stopped := witnessOf(run)
				return !stopped
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd, lines := s.grouped(name, counting)
			lines.Scan()
			run := cmd.Process.Pid
			witness, _ := witnessOf(run)
			if witness == 0 {
				t.Fatal("there is no witness")
			}
			do(t, run, witness)
			syscall.Kill(-run, syscall.SIGINT)
			once(t, cmd, lines)
		})
	}
}

// readerless returns a pipe whose reader has gone.
func readerless(t *testing.T) *os.File {
	t.Helper()
	syscall.ForkLock.RLock() // a process forked now would be a reader until its exec
	defer syscall.ForkLock.RUnlock()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	t.Cleanup(func() { writer.Close() })
	return writer
}

// unread is a pipe that is full, as a terminal that Ctrl-S holds.
func unread(t *testing.T) *os.File {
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

// TestRunUnreadStderr: a standard error that nobody reads holds up neither the
// command's start, nor what ends it, nor the run's own end.
func TestRunUnreadStderr(t *testing.T) {
	t.Parallel()
	// The shell would report there what has ended its sleep.
	const script = `exec 2>/dev/null; trap "" TERM; trap "echo; exit 7" USR1; echo up; while :; do sleep 0.02; done`
	for name, x := range map[string]struct {
		args []string
		do   func(s *server)
		code int
	}{
		"the lock is asked for": {[]string{"--ttl", "1h", "--recall-signal", "USR1"}, func(s *server) { s.must("lock", "release", "job", "--ask", "--within", "1h") }, 7},
		"the lock is broken":    {[]string{"--ttl", "1h"}, func(s *server) { s.must("lock", "release", "job", "--force") }, 76},
		// The signal comes after half the TTL, and the end of the command just before that of the TTL.
		"no server answers": {[]string{"--ttl", "30s", "--warn-signal", "USR1"}, func(s *server) { s.signal(syscall.SIGSTOP) }, 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startServer(t, "--in-memory")
			s.must("lock", "acquire", "job", "--ttl", "1h")
			cmd := s.patient(slices.Concat([]string{"run", "job"}, x.args, []string{"--", "sh", "-c", script})...)
			cmd.Stderr = unread(t)
			out, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			waitFor(t, t.Context(), func() bool { // until it writes what it waits for
				waits, _ := exec.Command("ps", "-L", "-p", fmt.Sprint(cmd.Process.Pid), "-o", "wchan:30=").Output()
				return strings.Contains(string(waits), "pipe_write")
			})
			s.must("lock", "release", "job", "--force")
			out.Read(make([]byte, 100))
			x.do(s)
			out.Read(make([]byte, 100)) // until the command ends
			s.signal(syscall.SIGCONT)
			if code := exitCode(cmd.Wait()); code != x.code {
				t.Errorf("exit code %d, want %d", code, x.code)
			}
		})
	}
}

// TestKeepaliveUnread: a lease is renewed though nobody reads the output.
func TestKeepaliveUnread(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	var id int
	out := s.must("lease", "grant", "--ttl", "20s")
	if _, err := fmt.Sscanf(out, "lease %d,", &id); err != nil {
		t.Fatal(err, out)
	}
	cmd := s.patient("lease", "keepalive", fmt.Sprint(id))
	cmd.Stdout = unread(t)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	renewals, before := 0, time.Duration(0)
	for renewals < 3 { // the first look, the first renewal, and one after its output
		_, left, _ := strings.Cut(s.must("lease", "get", fmt.Sprint(id)), ": ")
		now, err := time.ParseDuration(strings.Fields(left)[0])
		if err != nil {
			t.Fatal(err)
		}
		if now > before {
			renewals++
		}
		before = now
		time.Sleep(time.Second) // between questions to another process
	}
	cmd.Process.Signal(syscall.SIGTERM)
	cmd.Wait()
}

// TestServerUnreadStderr: a server serves though nobody reads its log, and ends.
func TestServerUnreadStderr(t *testing.T) {
	t.Parallel()
	for what, stderr := range map[string]func(*testing.T) *os.File{"not read": unread, "no reader": readerless} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			s := &server{t: t, address: freeAddress(t)}
			host, port, _ := strings.Cut(s.address, ":")
			cmd := exec.CommandContext(t.Context(), binary, "--address", host, "--port", port, "--in-memory")
			cmd.Stderr = stderr(t)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			s.must("lock", "acquire", "job", "--wait", "1h")
			cmd.Process.Signal(syscall.SIGTERM)
			if err := cmd.Wait(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestRunReaderless: a command keeps its lock, and goes on, when the reader of what
// distlock reports has gone.
func TestRunReaderless(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	// The run reports that it is asked for the lock, and then tells its command. The shell
	// would write there what has ended its sleep.
	cmd := s.patient("run", "job", "--", "sh", "-c", `exec 2>/dev/null; trap "echo finished; exit 0" TERM; `+binary+` lock release job --ask --within 1h >&2; while :; do sleep 0.02; done`)
	cmd.Stderr = readerless(t)
	if out, err := cmd.Output(); err != nil || string(out) != "finished\n" {
		t.Errorf("%v: %q", err, out)
	}
}

// TestAcquireLeavesNothing: a client that is gone has neither a place in the queue nor
// the lock: it got a signal, or nobody reads the token.
func TestAcquireLeavesNothing(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	s.must("lock", "acquire", "w", "--ttl", "1h")
	for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGTERM} {
		waits := s.patient("lock", "acquire", "w", "--wait", "1h", "--ttl", "1h")
		if err := waits.Start(); err != nil {
			t.Fatal(err)
		}
		s.waits("w")
		waits.Process.Signal(sig)
		if code := exitCode(waits.Wait()); code != 128+int(sig) {
			t.Errorf("%v: exit code %d", sig, code)
		}
		if text := s.must("lock", "get", "w"); strings.Contains(text, "waits") {
			t.Errorf("%v: it waits on:\n%s", sig, text)
		}
	}
	s.must("lock", "release", "w", "--force")
	cmd := s.patient("lock", "acquire", "w", "--ttl", "1h")
	cmd.Stdout = readerless(t)
	if err := cmd.Run(); err == nil {
		t.Error("nobody has the token, and it reports success")
	}
	if text := s.must("lock", "get", "w"); !strings.Contains(text, "free") {
		t.Errorf("nobody has the token:\n%s", text)
	}
}

// TestUnreadLeavesNothing: a command that is interrupted while nobody reads the token or
// id that it prints gives back what it has got.
func TestUnreadLeavesNothing(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	for _, args := range [][]string{{"lease", "grant", "--ttl", "1h"}, {"lock", "acquire", "w", "--ttl", "1h"}} {
		for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGQUIT} {
			cmd := s.patient(args...)
			cmd.Stdout = unread(t)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			waitFor(t, t.Context(), func() bool { return s.must("lease", "ls", "-o", "name") != "" })
			cmd.Process.Signal(sig)
			if code := exitCode(cmd.Wait()); code != 128+int(sig) {
				t.Errorf("%v: exit code %d", args, code)
			}
			if kept := s.must("lease", "ls", "-o", "name"); kept != "" {
				t.Errorf("%v: %q is kept", args, kept)
			}
		}
	}
}

// TestGrantLeavesNothing: a lease is kept exactly if its id was printed, whenever the
// command is interrupted.
func TestGrantLeavesNothing(t *testing.T) {
	t.Parallel()
	s := startServer(t, "--in-memory")
	began := time.Now()
	printed := s.must("lease", "grant", "--ttl", "1h")
	whole := time.Since(began)
	for seed := range explore.Seeds(t, 12) {
		random := rand.New(rand.NewPCG(seed, 0))
		var out bytes.Buffer
		cmd := s.patient("lease", "grant", "--ttl", "1h")
		cmd.Stdout = &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(2 * random.Float64() * float64(whole)))
		cmd.Process.Signal([]os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT}[random.IntN(3)])
		if cmd.Wait() == nil {
			printed += out.String()
		}
		if kept := s.must("lease", "ls", "-o", "name"); strings.Count(kept, "\n") != strings.Count(printed, "\n") {
			t.Errorf("seed %d: printed:\n%skept: %q", seed, printed, kept)
		}
	}
}
