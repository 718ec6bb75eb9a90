//go:build full && linux && portable

package run

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

func init() {
	portable = true
	proctest.ReapOrphans()
}

// TestPortableEscape checks that run kills the command's group, that a process in another group
// neither dies nor keeps the lock, and that the help says so.
func TestPortableEscape(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	dir := t.TempDir()
	s.Must("run", "job", "--", "sh", "-c", `cd `+dir+`; exec >/dev/null 2>&1; sleep 1000 & echo $! >member
setsid sh -c 'echo $$ >escaped; exec sleep 1000' & until test -s escaped; do sleep 0.02; done`)
	member, escaped := process.ReadPID(t, dir+"/member"), process.ReadPID(t, dir+"/escaped")
	defer syscall.Kill(escaped, syscall.SIGKILL)
	if process.Alive(member) || !process.Alive(escaped) {
		t.Errorf("the group's member is alive: %t; the escaped process is alive: %t", process.Alive(member), process.Alive(escaped))
	}
	s.Must("run", "job", "-n", "--", "true")
	if help := s.Must("run", "--help"); !strings.Contains(help, "A descendant that leaves the group escapes") {
		t.Error(help)
	}
}

// TestPortableSignalExitCode checks that run exits silently with the shell's code if its command
// dies of a signal that Go cannot die of.
func TestPortableSignalExitCode(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for name, sig := range map[string]syscall.Signal{"QUIT": syscall.SIGQUIT, "USR1": syscall.SIGUSR1, "KILL": syscall.SIGKILL} {
		if out, code := s.Try("run", "job", "--", "sh", "-c", "ulimit -c 0; kill -"+name+" $$"); code != 128+int(sig) || out != "" {
			t.Errorf("%s: exit code %d: %s", name, code, out)
		}
	}
}

// TestPortableForeground checks that an interactive command starts in the foreground, and that
// a command in a pipeline leaves the terminal to the pipeline.
func TestPortableForeground(t *testing.T) {
	_, x := terminalTest(t)
	const command = `distlock run t -- sh -c 'test $(ps -o tpgid= -p $$) = $$; echo background:$?'`
	for suffix, want := range map[string]string{"": "0", " | cat": "1"} {
		x.command(command + suffix)
		if got := x.await(`background:(\d)`); got != want {
			t.Errorf("with suffix %q: %s, want %s", suffix, got, want)
		}
	}
}

// TestPortableScriptKeepsTerminal checks that a run in a script leaves the terminal to the script,
// which therefore receives Ctrl-C even if the command handles it.
func TestPortableScriptKeepsTerminal(t *testing.T) {
	_, x := terminalTest(t)
	n := uniqueSleepSeconds()
	x.command(fmt.Sprintf(`sh -c 'distlock run t -- sh -c "$0"; echo continued' 'trap "exit 0" INT; sleep %d'`, n))
	awaitSleeper(t, n)
	x.press(ctrlC)
	if shown := x.await(`((?s:.*?))ready\$ `); strings.Contains(shown, "continued") {
		t.Error("the script continued after Ctrl-C")
	}
}

// TestPortableRecallSparesScript checks that a recall with SIGINT does not interrupt the calling
// script, even if the command has the terminal.
func TestPortableRecallSparesScript(t *testing.T) {
	s, x := terminalTest(t)
	x.command(`sh -c 'distlock run t --recall-signal INT -- sh -c "echo up; exec sed s/^/got:/"; echo next'`)
	x.await(`up\r\n`)
	x.press("words\n")
	x.await(`got:words`)
	s.Must("lock", "release", "t", "--ask")
	if shown := x.await(`((?s:.*?))ready\$ `); !strings.Contains(shown, "next") {
		t.Error("the recall ended the script")
	}
}

// TestPortablePausedCommand checks that SIGSTOP to the command suspends the run only after Ctrl-Z,
// so that SIGCONT to the command is enough to resume it.
func TestPortablePausedCommand(t *testing.T) {
	_, x := terminalTest(t)
	x.command(`distlock run t --ttl 1h -- sh -c 'echo up:$$; exec cat'`)
	pid := x.await(`up:(\d+)\r`)
	command, _ := strconv.Atoi(pid)
	pause := func() {
		syscall.Kill(command, syscall.SIGSTOP)
		process.WaitFor(t, t.Context(), func() bool { return statField(pid, foregroundField) != pid })
	}
	echo := func() {
		x.press("words\n")
		if shown := x.await(`((?s:.*?)words\r\nwords\r\n|(?s:.*?)ready\$ )`); strings.Contains(shown, "suspended") {
			t.Fatal("the run is suspended")
		}
	}
	pause()
	syscall.Kill(command, syscall.SIGCONT)
	echo()
	pause()
	x.press(ctrlZ)
	x.await(`Stopped`)
	x.command("fg")
	x.await(`exec cat.*\r\n`)
	echo()
	x.press(ctrlD)
	x.await(`ready\$ `)
}

// TestPortableNestedRunInScript checks that the terminal passes through two runs on demand, also
// after Ctrl-Z and fg.
func TestPortableNestedRunInScript(t *testing.T) {
	_, x := terminalTest(t)
	x.command(`sh -c 'distlock run t --ttl 1h -- distlock run u --ttl 1h -- sed s/^/got:/; true'`)
	x.press("before\n")
	x.await(`got:before`)
	x.press(ctrlZ)
	x.await(`Stopped`)
	x.command("fg")
	x.await(`true'\r\n`)
	x.press("after\n")
	x.await(`got:after`)
	x.press(ctrlD)
	x.await(`ready\$ `)
}

// TestPortableSuspendsParallelRuns checks that Ctrl-Z stops the command of every run in a job.
func TestPortableSuspendsParallelRuns(t *testing.T) {
	_, x := terminalTest(t)
	x.command(`sh -c 'for t in t u; do distlock run $t --ttl 1h -- sh -c "$0" </dev/tty & done; wait' 'echo up:$$; exec sleep 1000'`)
	first, second := x.await(`up:(\d+)\r`), x.await(`up:(\d+)\r`)
	x.press(ctrlZ)
	x.await(`Stopped`)
	for _, pid := range []string{first, second} {
		run := statField(statField(pid, parentField), parentField)
		process.WaitFor(t, t.Context(), func() bool { return isStopped(pid) && isStopped(run) })
		command, _ := strconv.Atoi(pid)
		syscall.Kill(command, syscall.SIGKILL)
	}
	x.command("fg")
	x.await(`ready\$ `)
}

// TestPortableSuspendsWholeJob checks that Ctrl-Z stops the command and the rest of its job, and
// that fg resumes them, whichever process group has the terminal.
func TestPortableSuspendsWholeJob(t *testing.T) {
	for name, line := range map[string]string{
		"script":   `sh -c 'distlock run t --ttl 1h -- sh -c "$0"; true' 'echo up:$$; exec sleep %d'`,
		"pipeline": `distlock run t --ttl 1h -- sh -c 'echo up:$$; exec sleep %d' | cat`,
		"nested":   `distlock run t --ttl 1h -- distlock run u --ttl 1h -- sh -c 'echo up:$$; exec sleep %d'`,
	} {
		t.Run(name, func(t *testing.T) {
			s, x := terminalTest(t)
			n := uniqueSleepSeconds()
			x.command(fmt.Sprintf(line, n))
			pid := x.await(`up:(\d+)\r`)
			awaitSleeper(t, n)
			x.press(ctrlZ)
			x.await(`Stopped`)
			if name == "script" { // the shell waits only for the script, which stops first
				run := statField(statField(pid, parentField), parentField)
				process.WaitFor(t, t.Context(), func() bool { return isStopped(run) })
			}
			if !isStopped(pid) {
				t.Fatal("the job stopped without its command")
			}
			x.command("fg")
			process.WaitFor(t, t.Context(), func() bool { return !isStopped(pid) })
			x.press(ctrlC)
			if got := x.status(); got != "130" {
				t.Errorf("status %s, want 130", got)
			}
			awaitFree(s, "t")
		})
	}
}

// TestPortableServerSurvivesKill checks that a hold and the token counter survive kill -9 with the
// disk code that macOS uses.
func TestPortableServerSurvivesKill(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--data-dir", t.TempDir())
	c := s.Client()
	acquire := func(name string) *client.Lock {
		t.Helper()
		lock, err := c.Acquire(t.Context(), name, client.TTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		return lock
	}
	held, released := acquire("held"), acquire("released")
	if err := released.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.Kill()
	s.Start()
	if k, err := c.Get(t.Context(), "held"); err != nil || len(k.Holders) != 1 || k.Holders[0].Token != held.Token() {
		t.Errorf("%+v (%v), want it held with token %v", k, err, held.Token())
	}
	if next := acquire("released"); next.Token() <= released.Token() {
		t.Errorf("token %v follows token %v", next.Token(), released.Token())
	}
}

// These are indexes into /proc/PID/stat.
const stateField, parentField, foregroundField = 2, 3, 7

// statField returns a field of a process whose name has no spaces, or "" if the process is gone.
func statField(pid string, index int) string {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return ""
	}
	return strings.Fields(string(stat))[index]
}

// isStopped reports whether a process's main thread is stopped.
func isStopped(pid string) bool { return statField(pid, stateField) == "T" }
