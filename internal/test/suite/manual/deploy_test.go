//go:build full && linux && recipes

package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestDeployFromCI runs the CI jobs of docs/recipes.md on imitated runners, against a server with
// TLS and a policy. It shortens none of distlock's timings.
func TestDeployFromCI(t *testing.T) {
	scenarios := map[string]func(*deployTrial){
		"matrix":                 (*deployTrial).matrix,
		"retry":                  (*deployTrial).retry,
		"killed runner":          (*deployTrial).killedRunner,
		"two killed jobs":        (*deployTrial).twoKilledJobs,
		"cancel a waiting job":   (*deployTrial).cancelWaitingJob,
		"cancel a plain script":  func(x *deployTrial) { x.cancel("plain") },
		"cancel with a cleanup":  func(x *deployTrial) { x.cancel("cleans up") },
		"cancel that is ignored": func(x *deployTrial) { x.cancel("ignores signals") },
	}
	for _, runner := range ciRunners {
		for name, scenario := range scenarios {
			t.Run(runner.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				x := newDeployTrial(t, runner)
				scenario(x)
				if strings.Contains(x.read("target"), "overlaps") {
					t.Error("two deploys overlapped")
				}
			})
		}
	}
	t.Run(gitLabWithSu.name+"/cancel during the installation", func(t *testing.T) {
		t.Parallel()
		newDeployTrial(t, gitLabWithSu).cancelDuringInstall()
	})
	t.Run("deploys overlap without the lock", func(t *testing.T) {
		t.Parallel()
		x := newDeployTrial(t, ciRunners[0])
		x.script = "./deploy.sh"
		x.startDeploying("a", "plain")
		x.startJob("b", "plain")
		x.awaitEvent("b overlaps")
	})
}

func (x *deployTrial) matrix() {
	a, b, c := x.startDeploying("a", "plain"), x.startWaiting("b"), x.startWaiting("c")
	x.finish(a)
	x.finish(b)
	x.finish(c)
}

// retry repeats a failed job, and then repeats it again while the second attempt is being canceled.
func (x *deployTrial) retry() {
	x.wantExit(x.startJob("first", "fails"), 3)
	second := x.startDeploying("second", "cleans up")
	third := x.startJob("third", "plain")
	x.runner.cancel(second)
	x.finish(third)
}

func (x *deployTrial) killedRunner() {
	a, next := x.startDeploying("a", "plain"), x.startWaiting("next")
	x.killRunner(next, a)
}

// twoKilledJobs kills a runner with a job that deploys and one that waits. The dead waiter gets the
// lock, so the next job starts two TTLs after the holder's last renewal.
func (x *deployTrial) twoKilledJobs() {
	a := x.startDeploying("a", "plain")
	halfway := regexp.MustCompile(`"remaining": ?"2[0-4]`) // of a TTL of 30 s, renewed every 10 s
	x.await("the holder to be halfway between two renewals", func() bool { return halfway.MatchString(x.query("lease ls -o json")) })
	b, next := x.startWaiting("b"), x.startWaiting("next")
	x.killRunner(next, b, a)
}

// killRunner kills a runner's jobs, and checks that the next job starts within a minute.
func (x *deployTrial) killRunner(next *ciJob, jobs ...*ciJob) {
	killed := time.Now()
	for _, j := range jobs {
		j.kill()
	}
	x.awaitEvent("next started")
	took := time.Since(killed)
	x.t.Logf("the next job started %.1f s after the kill", took.Seconds())
	if took > time.Minute {
		x.t.Error("want the lock to be free within a minute")
	}
	x.finish(next)
}

func (x *deployTrial) cancelWaitingJob() {
	a, b := x.startDeploying("a", "plain"), x.startWaiting("b")
	x.runner.cancel(b)
	if n := x.waiters(); n != 0 {
		x.t.Errorf("%d jobs wait after the cancellation, want 0", n)
	}
	x.finish(a)
}

// cancelDuringInstall kills the job's shell before setpriv can ask to be notified of that.
func (x *deployTrial) cancelDuringInstall() {
	x.shell("touch slow-install")
	a := x.startJob("a", "fails")
	x.await("the installation to begin", func() bool {
		_, err := os.Stat(filepath.Join(a.dir, "installing"))
		return err == nil
	})
	x.runner.cancel(a)
	x.shell("rm slow-install")
	x.await("the job to end", a.hasEnded)
	if events := x.read("target"); events != "" {
		x.t.Errorf("target = %q, want no deploy by the canceled job", events)
	}
}

func (x *deployTrial) cancel(behavior string) {
	a, next := x.startDeploying("a", behavior), x.startWaiting("next")
	canceled := time.Now()
	x.runner.cancel(a)
	if x.runner.usesSu && behavior == "ignores signals" { // nothing kills the script, so it keeps the lock until it ends
		x.save(filepath.Join(a.dir, "finish"), "", 0o600)
		x.awaitEvent("a finished")
	}
	x.awaitEvent("next started")
	x.t.Logf("the next job started %.1f s after the cancellation", time.Since(canceled).Seconds())
	if behavior == "cleans up" && !strings.Contains(x.read("target"), "a cleaned up") {
		x.t.Error("the canceled script did not clean up")
	}
	x.finish(next)
}

// deployTrial is a secure server, a runner, and the file "target", to which deploy.sh appends its events.
type deployTrial struct {
	trial
	runner ciRunner
	script string
	jobEnv []string
}

const deployPolicy = `
roles:
  deploy: {rules: [{prefix: "deploy/", allow: [acquire, read, watch]}]}
bindings:
  - {role: deploy, principals: ["token:ci"]}
`

func newDeployTrial(t *testing.T, runner ciRunner) *deployTrial {
	s := newSession(t)
	x := &deployTrial{trial: trial{t: t, dir: s.dir, env: s.env}, runner: runner}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("target:\n%s\noutput:\n%s", x.read("target"), x.read("output"))
		}
	})
	x.save(filepath.Join(x.dir, "policy.yaml"), deployPolicy, 0o600)
	x.shell("distlock cert init && distlock cert server --host " + s.address + " && distlock token new ci --tokens tokens --out ci.token")
	s.terminal("server").enter("exec distlock serve --data-dir data --tls-cert pki/server.crt --tls-key pki/server.key --tokens tokens --policy policy.yaml", "")

	script, variables := runner.load(t, strings.TrimSpace(x.read("ci.token")))
	x.script = script
	x.jobEnv = []string{"PATH=" + binaries + ":" + os.Getenv("PATH"), "HOME=" + x.dir, "TARGET=" + filepath.Join(x.dir, "target")}
	servers := regexp.MustCompile(`lock1\.example\.com.*`)
	for name, value := range variables {
		x.jobEnv = append(x.jobEnv, name+"="+servers.ReplaceAllString(value, s.address+":"+sessionPort))
	}
	x.waiters() // waits for the server
	return x
}

// startJob starts the job in a new checkout. The behavior is one of those in deploy.sh.
func (x *deployTrial) startJob(name, behavior string) *ciJob {
	j := &ciJob{t: x.t, dir: filepath.Join(x.dir, name)}
	x.shell("mkdir " + name)
	x.save(filepath.Join(j.dir, "ca.crt"), x.read("pki/ca.crt"), x.runner.mode)
	x.save(filepath.Join(j.dir, "deploy.sh"), read(x.t, "internal/test/suite/manual/testdata/recipes/project/deploy.sh"), x.runner.mode|0o111)
	x.save(filepath.Join(j.dir, "job.sh"), x.script, 0o600)
	if x.runner.usesSu {
		x.shell(fmt.Sprintf("touch target output && chown -R %s %s target output && chmod a+rx . %s", suUser, name, quote(binaries)))
	}
	cmd := x.runner.command()
	cmd.Dir, cmd.SysProcAttr = j.dir, &syscall.SysProcAttr{Setsid: true}
	cmd.Env = append([]string{"JOB=" + name, "BEHAVIOR=" + behavior}, x.jobEnv...)
	if err := cmd.Start(); err != nil {
		x.t.Fatal(err)
	}
	j.pid = cmd.Process.Pid
	go func() {
		j.code = process.ExitCode(cmd.Wait())
		j.exited.Store(true)
	}()
	x.t.Cleanup(j.kill)
	return j
}

func (x *deployTrial) startDeploying(name, behavior string) *ciJob {
	j := x.startJob(name, behavior)
	x.awaitEvent(name + " started")
	return j
}

func (x *deployTrial) startWaiting(name string) *ciJob {
	before := x.waiters()
	j := x.startJob(name, "plain")
	x.await(name+" to queue", func() bool { return x.waiters() > before })
	return j
}

// finish lets a job's deploy end, and checks that the job succeeds.
func (x *deployTrial) finish(j *ciJob) {
	x.awaitEvent(filepath.Base(j.dir) + " started")
	x.save(filepath.Join(j.dir, "finish"), "", 0o600)
	x.wantExit(j, 0)
}

func (x *deployTrial) wantExit(j *ciJob, code int) {
	x.await("a job to exit", j.exited.Load)
	if j.code != code {
		x.t.Errorf("job %s exited with %d, want %d", filepath.Base(j.dir), j.code, code)
	}
}

func (x *deployTrial) awaitEvent(event string) {
	x.await(fmt.Sprintf("%q", event), func() bool { return strings.Contains(x.read("target"), event) })
}

func (x *deployTrial) waiters() int { return strings.Count(x.query("lock get deploy/prod"), "\nwaits") }

func (x *deployTrial) query(arguments string) string {
	return x.shell("distlock " + arguments + " --tls-ca pki/ca.crt --token-file ci.token --timeout 1m")
}

func (x *deployTrial) shell(command string) string {
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir, cmd.Env = x.dir, x.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		x.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

// save writes a file with exactly this mode. A shell writes it, because a file that this process
// has open for writing during a fork cannot be executed.
func (x *deployTrial) save(file, text string, mode os.FileMode) {
	x.shell(fmt.Sprintf("printf %%s %s >%s && chmod %o %[2]s", quote(text), quote(file), mode))
}
