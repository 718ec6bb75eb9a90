//go:build full && linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// scriptDir runs shell commands against a cluster, in one directory.
type scriptDir struct {
	t              *testing.T
	dir, endpoints string
}

func (s scriptDir) start(command string) *exec.Cmd {
	s.t.Helper()
	cmd := shellIn(s.t, s.dir, s.endpoints, "export DISTLOCK_TIMEOUT=1h; "+command)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	return cmd
}

func (s scriptDir) run(command string) string {
	s.t.Helper()
	if err := s.start("exec >output 2>&1; " + command).Wait(); err != nil {
		s.t.Fatalf("%s: %v\n%s", command, err, contentsOf(s.dir, "output"))
	}
	return contentsOf(s.dir, "output")
}

// await waits until a file contains text at least n times.
func (s scriptDir) await(file, text string, n int) {
	s.t.Helper()
	process.Await(s.t, fmt.Sprintf("%q in %s", text, file), func() bool { return strings.Count(contentsOf(s.dir, file), text) >= n })
}

func (s scriptDir) wait(cmds ...*exec.Cmd) {
	s.t.Helper()
	for _, cmd := range cmds {
		if err := cmd.Wait(); err != nil {
			s.t.Fatalf("%s: %v", cmd, err)
		}
	}
}

// TestFreezeSurvivesFailover closes a lock while one deploy runs and two wait, and kills the leader.
func TestFreezeSurvivesFailover(t *testing.T) {
	t.Parallel()
	g := process.StartGroup(t)
	g.AwaitVoters(g.Leader(), 3)
	s := scriptDir{t, t.TempDir(), strings.Join(g.Endpoints(), ",")}
	deploy := func(name string) *exec.Cmd {
		return s.start("exec distlock run deploy --ttl 10m -- sh -c 'echo " + name + " >>log; until [ -e finish ]; do sleep 0.1; done' 2>" + name)
	}
	first := deploy("first")
	s.await("log", "first", 1)
	second := deploy("second")
	s.await("second", "waiting for lock", 1)
	third := deploy("third")
	s.await("third", "waiting for lock", 1)

	s.run("distlock lock close deploy --for 3d --reason 'weekend freeze'")
	g.Leader().Kill()
	s.run("touch finish")
	s.wait(first)
	s.await("second", "weekend freeze", 1)
	s.await("third", "weekend freeze", 1)
	if out := s.run("distlock lock get deploy"); !strings.Contains(out, "deploy: closed by") || !strings.Contains(out, "waits 2") {
		t.Fatalf("after the failover, want a closed lock with two waiters:\n%s", out)
	}

	s.run("distlock lock open deploy")
	s.wait(second, third)
	if got, want := contentsOf(s.dir, "log"), "first\nsecond\nthird\n"; got != want {
		t.Errorf("deploys = %q, want %q", got, want)
	}
}

// TestClosedDeviceGetsNoJobs closes one of five devices while six workers run one job after another.
func TestClosedDeviceGetsNoJobs(t *testing.T) {
	t.Parallel()
	s := scriptDir{t, t.TempDir(), process.StartServer(t, "--in-memory").Address}
	// While the file "slow" exists, jobs keep their devices.
	const job = `distlock run phones --slots a,b,c,d,e --ttl 10m -- sh -c 'echo $DISTLOCK_SLOT_NAME >>log; while sleep 0.1; [ -e slow ]; do :; done'`
	var workers []*exec.Cmd
	for range 6 {
		workers = append(workers, s.start("until [ -e stop ]; do "+job+" || exit; done"))
	}
	awaitState := func(want string) {
		process.Await(t, want, func() bool { return strings.Contains(s.run("distlock lock get phones"), want) })
	}
	s.run("touch slow")
	awaitState("5 of at most 5")
	s.run("distlock lock close phones --slot a --for 7d --reason 'cracked screen' && rm slow")
	process.Await(t, "the last job on the device", func() bool { return !strings.Contains(s.run("distlock lock get phones -o json"), `"slots":[0]`) })

	if err := os.Truncate(filepath.Join(s.dir, "log"), 0); err != nil {
		t.Fatal(err)
	}
	s.await("log", "\n", 20)
	s.run("touch slow")
	awaitState("4 of at most 5")
	awaitState("waits 2")
	if log := contentsOf(s.dir, "log"); strings.Contains(log, "a") {
		t.Errorf("jobs ran on %q, want none on a", strings.Fields(log))
	}

	s.run("distlock lock open phones --slot a")
	s.await("log", "a", 1)
	s.run("touch stop; rm slow")
	s.wait(workers...)
}
