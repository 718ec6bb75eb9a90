//go:build full && linux && recipes

package manual

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestHotfix runs the hotfix script of docs/operations.md as printed, during a freeze with a waiting deploy.
func TestHotfix(t *testing.T) {
	for name, scenario := range map[string]func(*hotfixTrial){
		"running deploy": (*hotfixTrial).runningDeploy,
		"second hotfix":  (*hotfixTrial).secondHotfix,
		"cancellation":   (*hotfixTrial).cancellation,
		"killed runner":  (*hotfixTrial).killedRunner,
		"freeze ends":    (*hotfixTrial).freezeEnds,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(newHotfixTrial(t))
		})
	}
}

func (x *hotfixTrial) runningDeploy() {
	running := x.start("running", "distlock run deploy/prod -- ./deploy.sh")
	x.awaitEvent("running started")
	x.freeze()
	// A wrapper records the script's calls, so that the test sees its loop repeat.
	x.shell(`mkdir spy && printf '#!/bin/sh\necho "$*" >>calls\nexec %s "$@"\n' "$(command -v distlock)" >spy/distlock && chmod +x spy/distlock`)
	hotfix := x.start("hotfix", "PATH=$PWD/spy:$PATH; "+x.script)
	x.await("a second read", func() bool { return strings.Count(x.read("calls"), "\nlock get") >= 2 })
	x.finish(running)
	x.finish(hotfix)
	x.want("dana", "running started", "running ended", "hotfix started", "hotfix ended")
}

func (x *hotfixTrial) secondHotfix() {
	first := x.startHotfix()
	x.wantExit(x.start("second", x.script), 75)
	x.want("dana hotfix", "hotfix started")
	x.finish(first)
	x.want("dana", "hotfix started", "hotfix ended")
}

func (x *hotfixTrial) cancellation() {
	hotfix := x.startHotfix()
	syscall.Kill(hotfix.pid, syscall.SIGTERM)
	x.wantExit(hotfix, 143)
	x.want("dana hotfix", "hotfix started")
	x.finish(x.start("retry", x.script))
	x.want("dana", "hotfix started", "retry started", "retry ended")
}

func (x *hotfixTrial) killedRunner() {
	x.startHotfix().kill()
	x.await("the hotfix's lease to expire", func() bool { return strings.Contains(x.shell("distlock lock get deploy/hotfix"), ": free") })
	x.want("dana hotfix", "hotfix started")
	x.finish(x.start("retry", x.script))
	x.want("dana", "hotfix started", "retry started", "retry ended")
}

func (x *hotfixTrial) freezeEnds() {
	hotfix := x.startHotfix()
	x.shell("distlock lock open deploy/prod --by dana --own")
	x.want("hotfix", "hotfix started")
	x.finish(hotfix)
	x.awaitEvent("frozen started")
	x.want("", "hotfix started", "hotfix ended", "frozen started")
}

// hotfixTrial is a server and the file "events", to which deploy.sh appends.
type hotfixTrial struct {
	trial
	script string
}

// hotfixJob is a script in a session of its own.
type hotfixJob struct {
	ciJob
	name     string
	exitCode atomic.Pointer[int]
}

const hotfixDeploy = `#!/bin/sh
echo "$JOB started" >>events
until [ -e "finish-$JOB" ]; do sleep 0.05; done
echo "$JOB ended" >>events
`

func newHotfixTrial(t *testing.T) *hotfixTrial {
	printed := regexp.MustCompile("(?s)### Ship a hotfix.*?```sh\n(.*?)```").FindStringSubmatch(read(t, "docs", "operations.md"))
	if printed == nil {
		t.Fatal("docs/operations.md has no hotfix script")
	}
	s := newSession(t)
	s.startServer()
	x := &hotfixTrial{trial: trial{t: t, dir: s.dir, env: s.env}, script: "exec " + printed[1]}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output:\n%s", x.read("output"))
		}
	})
	x.shell("printf %s " + quote(hotfixDeploy) + " >deploy.sh && chmod +x deploy.sh")
	return x
}

// freeze closes the lock, and queues a deploy.
func (x *hotfixTrial) freeze() {
	x.shell("distlock lock close deploy/prod --for 3d --by dana")
	x.start("frozen", "distlock run deploy/prod -- ./deploy.sh")
	x.await("the frozen deploy to queue", func() bool { return strings.Contains(x.shell("distlock lock get deploy/prod"), "\nwaits 1") })
}

// startHotfix freezes the deploys, and returns a hotfix that is deploying.
func (x *hotfixTrial) startHotfix() *hotfixJob {
	x.freeze()
	j := x.start("hotfix", x.script)
	x.awaitEvent("hotfix started")
	return j
}

func (x *hotfixTrial) start(name, script string) *hotfixJob {
	cmd := exec.Command("sh", "-c", "exec >>output 2>&1; "+script)
	cmd.Dir = x.dir
	cmd.Env = append(slices.Clone(x.env), "JOB="+name)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		x.t.Fatal(err)
	}
	j := &hotfixJob{name: name}
	j.t = x.t
	j.pid = cmd.Process.Pid
	go func() { j.exitCode.Store(new(process.ExitCode(cmd.Wait()))) }()
	x.t.Cleanup(j.kill)
	return j
}

// finish lets a job's deploy end, and checks that the job succeeds.
func (x *hotfixTrial) finish(j *hotfixJob) {
	x.shell("touch finish-" + j.name)
	x.wantExit(j, 0)
}

func (x *hotfixTrial) wantExit(j *hotfixJob, want int) {
	x.await(j.name+" to exit", func() bool { return j.exitCode.Load() != nil })
	if got := *j.exitCode.Load(); got != want {
		x.t.Errorf("%s exited with %d, want %d", j.name, got, want)
	}
}

func (x *hotfixTrial) awaitEvent(event string) {
	x.await(event, func() bool { return strings.Contains(x.read("events"), event) })
}

// want checks who keeps deploy/prod closed, and what has been deployed.
func (x *hotfixTrial) want(closers string, events ...string) {
	x.t.Helper()
	var lock struct {
		Closures []struct {
			By string `json:"by"`
		} `json:"closures"`
	}
	if err := json.Unmarshal([]byte(x.shell("distlock lock get deploy/prod -o json")), &lock); err != nil {
		x.t.Fatal(err)
	}
	var names []string
	for _, c := range lock.Closures {
		names = append(names, c.By)
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != closers {
		x.t.Errorf("closed by %q, want %q", got, closers)
	}
	if got := strings.Split(strings.TrimSpace(x.read("events")), "\n"); !slices.Equal(got, events) {
		x.t.Errorf("events = %q, want %q", got, events)
	}
}

func (x *hotfixTrial) shell(command string) string {
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = x.dir
	cmd.Env = x.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		x.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}
