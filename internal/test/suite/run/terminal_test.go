//go:build full && linux

package run

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/ptytest"
)

// terminal is a pseudo-terminal with an interactive shell that the test types into.
type terminal struct {
	t   *testing.T
	pty *os.File

	prompted bool // the shell is at its prompt; used only by the test's goroutine

	mu      sync.Mutex
	screen  bytes.Buffer
	updated chan struct{} // signaled when screen grows
}

// openTerminal starts bash on an 80-column terminal, with `distlock` on its PATH and configured
// for the server.
func openTerminal(s *process.Server, t *testing.T) *terminal {
	t.Helper()
	pty, tty, err := ptytest.Open(80)
	if err != nil {
		t.Fatal(err)
	}
	defer tty.Close()
	shell := exec.Command("bash", "--norc", "--noprofile", "-i")
	shell.Env = append(s.UntimedCommand().Env, "PS1=ready$ ", "HISTFILE=", "TERM=dumb",
		"PATH="+filepath.Dir(process.Binary)+":"+os.Getenv("PATH"))
	shell.Stdin, shell.Stdout, shell.Stderr = tty, tty, tty
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	x := &terminal{t: t, pty: pty, updated: make(chan struct{}, 1)}
	read := make(chan struct{})
	go func() {
		defer close(read)
		for chunk := make([]byte, 4096); ; {
			n, err := pty.Read(chunk)
			x.mu.Lock()
			x.screen.Write(chunk[:n])
			x.mu.Unlock()
			select {
			case x.updated <- struct{}{}:
			default:
			}
			if err != nil {
				return
			}
		}
	}()
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := exec.Command("ps", "-o", "pid,ppid,pgid,tpgid,stat,wchan:20,args", "-t", strings.TrimPrefix(tty.Name(), "/dev/")).Output()
			t.Logf("processes on the terminal:\n%s", out)
		}
		shell.Process.Kill()
		shell.Wait()
		pty.Close()
		<-read
		if t.Failed() {
			t.Logf("terminal output:\n%s", x.text())
		}
	})
	x.await(`ready\$ `)
	return x
}

func (x *terminal) text() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.screen.String()
}

// press sends raw keystrokes.
func (x *terminal) press(keys string) {
	x.t.Helper()
	if _, err := x.pty.WriteString(keys); err != nil {
		x.t.Fatal(err)
	}
}

// await waits for pattern to appear, and consumes the output through the end of the match. It
// returns the first submatch.
func (x *terminal) await(pattern string) string {
	x.t.Helper()
	re := regexp.MustCompile(pattern)
	for {
		x.mu.Lock()
		found := re.FindSubmatchIndex(x.screen.Bytes())
		if found != nil {
			shown := x.screen.Next(found[1])
			x.prompted = x.prompted || bytes.Contains(shown, []byte("ready$ "))
			group := ""
			if len(found) > 2 {
				group = string(shown[found[2]:found[3]])
			}
			x.mu.Unlock()
			return group
		}
		x.mu.Unlock()
		<-x.updated
	}
}

// command waits for the prompt, types a line and waits for its echo. If the line were typed
// earlier, the terminal would echo it immediately, and the previous command's remaining output
// would be mistaken for this command's.
func (x *terminal) command(line string) {
	x.t.Helper()
	if !x.prompted {
		x.await(`ready\$ `)
	}
	x.prompted = false
	x.press(line + "\n")
	x.await(regexp.QuoteMeta(line[max(0, len(line)-10):]) + `\r\n`)
}

// status asks the shell for the last exit code.
func (x *terminal) status() string {
	x.t.Helper()
	x.command("echo status=$?")
	return x.await(`status=(\d+)\r\n(?s:.*?)ready\$ `)
}

// awaitFree waits until the lock is free.
func awaitFree(s *process.Server, name string) {
	s.T.Helper()
	process.WaitFor(s.T, s.T.Context(), func() bool { return strings.Contains(s.Must("lock", "get", name), ": free") })
}

func terminalTest(t *testing.T) (*process.Server, *terminal) {
	t.Helper()
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	return s, openTerminal(s, t)
}

const (
	ctrlC = "\x03"
	ctrlD = "\x04"
	ctrlZ = "\x1a"

	ctrlBackslash = "\x1c"
)

// TestTerminalReads checks that the command can read from the terminal, instead of being stopped
// by SIGTTIN while it holds the lock.
func TestTerminalReads(t *testing.T) {
	s, x := terminalTest(t)
	x.command("distlock run t -- sh -c 'echo up; read line; echo got:$line:'")
	x.await(`up\r\n`)
	x.press("words\n")
	x.await(`got:words:`)
	x.await(`ready\$ `)
	if got := x.status(); got != "0" {
		t.Errorf("status %s", got)
	}
	x.command("distlock run t -- sh -c 'echo up >&2; exec cat' | tr a-z A-Z")
	x.await(`up\r\n`)
	x.press("words\n")
	x.press(ctrlD)
	x.await(`WORDS\r\n`)
	x.await(`ready\$ `)
	awaitFree(s, "t")
}

// TestTerminalInterrupt checks that Ctrl-C reaches the command once, terminates the run and the
// enclosing pipeline or script, and releases the lock.
func TestTerminalInterrupt(t *testing.T) {
	s, x := terminalTest(t)
	n := uniqueSleepSeconds()
	x.command(fmt.Sprint("distlock run t -- sleep ", n))
	awaitSleeper(t, n)
	x.press(ctrlC)
	x.await(`ready\$ `)
	if got := x.status(); got != "130" {
		t.Errorf("status %s, want 130", got)
	}
	awaitFree(s, "t")

	x.command(fmt.Sprintf(`bash -c "distlock run t -- sleep %d; echo continued"`, n+1))
	awaitSleeper(t, n+1)
	x.press(ctrlC)
	if shown := x.await(`((?s:.*?))ready\$ `); strings.Contains(shown, "continued") {
		t.Error("the script continued after its command was interrupted")
	}
	awaitFree(s, "t")

	// Interrupt a run that is still waiting for the lock.
	s.Must("lock", "acquire", "t", "--owner", "ann", "--ttl", "1h")
	x.command("distlock run t -- echo never")
	x.await(`distlock: waiting for lock "t", held by ann with token \d+ for `)
	x.press(ctrlC)
	x.await(`ready\$ `)
	if got := x.status(); got != "130" {
		t.Errorf("status %s, want 130", got)
	}
}

// counterEnv makes the test binary record the signals that it receives. It prints them after each
// line of input, and exits on "quit".
const counterEnv = "DISTLOCK_TEST_COUNTER"

func counter() error {
	signals := make(chan os.Signal, 100)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1)
	fmt.Println("counts")
	seen := ""
	for lines := bufio.NewScanner(os.Stdin); lines.Scan() && lines.Text() != "quit"; {
		for more := true; more; {
			select {
			case s := <-signals:
				seen += " " + unix.SignalName(s.(syscall.Signal))
			default:
				more = false
			}
		}
		fmt.Println("seen" + seen + " end")
	}
	return nil
}

// awaitSleeper waits until `sleep seconds` is running. Interrupting any earlier is unreliable,
// because a shell that is interrupted between two commands may continue with the next.
func awaitSleeper(t *testing.T, seconds int) {
	t.Helper()
	process.WaitFor(t, t.Context(), func() bool { return countSleepers(seconds) > 0 })
}

// TestTerminalSignalsArriveOnce checks that a signal reaches the command exactly once, whether the
// terminal or a shell sends it to the process group or it is sent only to distlock.
func TestTerminalSignalsArriveOnce(t *testing.T) {
	_, x := terminalTest(t)
	name := fmt.Sprint("counted", uniqueSleepSeconds())
	x.command("distlock run " + name + " -- env " + counterEnv + "=1 " + os.Args[0])
	x.await(`counts\r\n`)
	seen := func(want string) {
		t.Helper()
		for got := ""; got != want; {
			x.press("\n")
			got = strings.TrimSpace(x.await(`seen(.*) end\r\n`))
			if !strings.HasPrefix(want, got) { // also catches a duplicate that arrives after later signals
				t.Fatalf("the command has seen %q, want %q", got, want)
			}
		}
	}
	run, came := findProcess(t, "run", name, "--"), ""
	for _, s := range []struct {
		to  int // 0: the terminal sends it
		sig syscall.Signal
	}{
		// Never send the group the same signal twice in a row: the witness may see only one.
		{0, syscall.SIGINT}, {0, syscall.SIGQUIT}, {run, syscall.SIGTERM}, {-run, syscall.SIGUSR1},
		{run, syscall.SIGINT}, {-run, syscall.SIGHUP}, {run, syscall.SIGTERM},
	} {
		if s.to != 0 {
			syscall.Kill(s.to, s.sig)
		} else {
			x.press(map[syscall.Signal]string{syscall.SIGINT: ctrlC, syscall.SIGQUIT: ctrlBackslash}[s.sig])
		}
		came = strings.TrimSpace(came + " " + unix.SignalName(s.sig))
		seen(came)
	}
	x.press("quit\n")
	x.await(`ready\$ `)
}

// TestTerminalWithoutShell checks that Ctrl-Z is ignored when there is no shell to resume the run,
// as with `ssh -t` or `docker run -t`, whether the run is the session leader or part of a script.
func TestTerminalWithoutShell(t *testing.T) {
	for name, line := range map[string]string{"alone": "exec distlock %s", "in a script": "exec sh -c 'distlock %s; true'"} {
		t.Run(name, func(t *testing.T) {
			s, x := terminalTest(t)
			x.command(fmt.Sprintf(line, "run t -- env "+counterEnv+"=1 "+os.Args[0]))
			x.await(`counts\r\n`)
			for _, key := range []string{ctrlZ, ctrlC} {
				x.press(key)
			}
			for seen := ""; seen != " SIGINT"; {
				x.press("\n")
				seen = x.await(`seen(.*) end\r\n`)
			}
			x.press(ctrlZ)
			x.press("quit\n")
			awaitFree(s, "t")
		})
	}
}

// findProcess waits for a distlock process whose arguments start with args, and returns its PID.
func findProcess(t *testing.T, args ...string) (pid int) {
	t.Helper()
	want := process.Binary + "\x00" + strings.Join(args, "\x00") + "\x00"
	process.WaitFor(t, t.Context(), func() bool {
		found, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, file := range found {
			if text, _ := os.ReadFile(file); strings.HasPrefix(string(text), want) || strings.HasPrefix(string(text), "distlock"+want[len(process.Binary):]) {
				fmt.Sscanf(file, "/proc/%d/", &pid)
				return true
			}
		}
		return false
	})
	return pid
}

// TestTerminalSuspend checks that Ctrl-Z stops the job with a warning about when the lock will be
// lost, and that fg resumes it.
func TestTerminalSuspend(t *testing.T) {
	s, x := terminalTest(t)
	x.command("distlock run t --ttl 1h -- sh -c 'echo up; exec cat'")
	x.await(`up\r\n`)
	x.press("before\n")
	x.await(`before\r\nbefore\r\n`)
	x.press(ctrlZ)
	x.await(`distlock: suspended; lock "t" will be lost in \S+ unless you resume the command\r\n`)
	x.await(`Stopped +distlock run t.*\r\n`)
	x.await(`ready\$ `)
	x.command("fg")
	x.await(`exec cat.*\r\n`)
	x.press("after\n")
	x.await(`after\r\nafter\r\n`)
	x.press(ctrlD)
	x.await(`ready\$ `)
	if got := x.status(); got != "0" {
		t.Errorf("status %s", got)
	}
	// Like any background job, the run is stopped when it reads from the terminal.
	x.command("distlock run t --ttl 1h -- cat &")
	x.await(`distlock: suspended; lock "t" will be lost in`)
	x.command("until jobs -s | grep -q .; do sleep 0.1; done; jobs") // the warning is printed before the job stops
	x.await(`Stopped`)
	x.command("fg")
	x.await(`-- cat\r\n`)
	x.press("later\n")
	x.await(`later\r\nlater\r\n`)
	x.press(ctrlC)
	x.await(`ready\$ `)
	awaitFree(s, "t")
}

// TestTerminalSuspendTooLong checks that a run suspended for longer than its TTL loses its lock,
// like any paused holder, and that its command is killed.
func TestTerminalSuspendTooLong(t *testing.T) {
	_, x := terminalTest(t)
	x.command("distlock run t --ttl 20s -- sh -c 'echo up:$$; exec cat'")
	child, err := strconv.Atoi(x.await(`up:(\d+)\r`))
	if err != nil {
		t.Fatal(err)
	}
	x.press(ctrlZ)
	x.await(`suspended`)
	x.await(`ready\$ `)
	process.WaitFor(t, t.Context(), func() bool { return !process.Alive(child) })
	x.command("fg")
	x.await(`distlock: lock "t" lost: .*; the command was stopped\r\n`)
	x.await(`ready\$ `)
	if got := x.status(); got != "76" {
		t.Errorf("status %s, want 76", got)
	}
}

// TestTerminalCommandIgnoresSuspend checks that Ctrl-Z does not stop the run if the command ignores
// SIGTSTP.
func TestTerminalCommandIgnoresSuspend(t *testing.T) {
	_, x := terminalTest(t)
	x.command(`distlock run t -- sh -c 'trap "" TSTP; echo up; read line; echo got:$line:'`)
	x.await(`up\r\n`)
	x.press(ctrlZ)
	x.press("words\n")
	x.await(`got:words:`)
	x.command("echo status:$?")
	if status := x.await(`status:(\d+)\r`); status != "0" {
		t.Errorf("the shell reports status %s, want 0 from a run that was never stopped", status)
	}
}

// TestTerminalComesBack checks that the enclosing script regains the terminal after run kills an
// interactive shell that had taken it over.
func TestTerminalComesBack(t *testing.T) {
	s, x := terminalTest(t)
	x.command(`sh -c "distlock run t -- bash --norc -i; echo ended; read line; echo got:\$line:"`)
	x.await(`ready\$ `)
	s.Must("lock", "release", "t", "--force")
	x.await(`the command was stopped\r\n`)
	x.await(`ended\r\n`) // the terminal has been restored by now
	x.press("words\n")
	x.await(`got:words:`)
	x.await(`ready\$ `)
}

// TestReleaseForceBreaksOnlyShownHold checks that a client that acquires the lock while the
// confirmation prompt is open keeps it.
func TestReleaseForceBreaksOnlyShownHold(t *testing.T) {
	s, x := terminalTest(t)
	s.Must("lock", "acquire", "x", "y", "--owner", "a", "--ttl", "1h")
	x.command("distlock lock release x --force")
	x.await(`continue\? \[y/N\] `)
	s.Must("lock", "release", "x", "--force", "--yes")
	s.Must("lock", "acquire", "x", "--owner", "b", "--ttl", "1h")
	x.press("y\n")
	if code := x.status(); code == "0" {
		t.Error("breaking an already released hold succeeded")
	}
	if out := s.Must("lock", "get", "x"); !strings.Contains(out, "held") {
		t.Errorf("the next holder: %s", out)
	}
}

// TestCtrlCAtPrompt checks that Ctrl-C at the confirmation prompt exits without breaking the lock.
func TestCtrlCAtPrompt(t *testing.T) {
	s, x := terminalTest(t)
	s.Must("lock", "acquire", "x", "y", "--ttl", "1h")
	x.command("distlock lock release x --force")
	x.await(`continue\? \[y/N\] `)
	x.press(ctrlC)
	if code := x.status(); code != "130" {
		t.Errorf("status %s, want 130", code)
	}
	if out := s.Must("lock", "get", "x"); !strings.Contains(out, "held") {
		t.Error(out)
	}
}
