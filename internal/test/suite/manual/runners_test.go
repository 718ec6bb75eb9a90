//go:build full && linux && recipes

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// ciRunner imitates how a CI system starts and cancels a job of docs/recipes.md.
type ciRunner struct {
	name string
	// load returns the job's bash script, and its variables including the secret.
	load   func(t *testing.T, secret string) (script string, env map[string]string)
	mode   os.FileMode // of the files in the checkout
	cancel func(j *ciJob)
	usesSu bool // su starts the job's shell, in a session that the runner's signals do not reach
}

var ciRunners = []ciRunner{
	{name: "GitHub", load: loadGitHubJob, mode: 0o644, cancel: cancelOnGitHub},
	{name: "GitLab with Docker", load: loadGitLabJob, mode: 0o666, cancel: cancelInDocker}, // this executor clones with umask 0
	{name: "GitLab with a shell", load: loadGitLabJob, mode: 0o644, cancel: cancelInShell},
	gitLabWithSu,
}

// gitLabWithSu is the shell executor as GitLab's packages set it up.
var gitLabWithSu = ciRunner{name: "GitLab with su", load: loadGitLabJob, mode: 0o644, cancel: cancelInShell, usesSu: true}

// command returns the command that runs job.sh.
func (r ciRunner) command() *exec.Cmd {
	const shell = "echo $$ >" + shellPIDFile + "; exec bash job.sh >>../output 2>&1"
	if r.usesSu {
		return exec.Command("su", "--preserve-environment", "-s", "/bin/bash", suUser, "-c", shell)
	}
	return exec.Command("bash", "-c", shell)
}

const (
	shellPIDFile = "shell.pid"
	suUser       = "nobody" // su starts no new session for root
)

// installLine starts the line that installs distlock. The runners use the binary under test instead.
const installLine = "go install github.com/distlock/distlock/cmd/distlock@"

// imitatedInstall replaces that line on GitLab. It lasts as long as the file "slow-install" exists.
const imitatedInstall = "touch installing; while [ -e ../slow-install ]; do sleep 0.1; done"

func loadGitHubJob(t *testing.T, secret string) (script string, env map[string]string) {
	var workflow struct {
		Jobs map[string]struct {
			Steps []struct {
				Run string
				Env map[string]string
			}
		}
	}
	decodeRecipe(t, "# .github/workflows/deploy.yml", &workflow)
	steps := workflow.Jobs["deploy"].Steps
	last := steps[len(steps)-1]
	for name, value := range last.Env {
		last.Env[name] = strings.ReplaceAll(value, "${{ secrets.DISTLOCK_BEARER_TOKEN }}", secret)
	}
	return "set -e\n" + last.Run + "\n", last.Env
}

// loadGitLabJob wraps the job's lines as GitLab Runner does, so that they run in a subshell.
func loadGitLabJob(t *testing.T, secret string) (script string, env map[string]string) {
	var pipeline map[string]struct {
		Script    []string
		Variables map[string]string
	}
	decodeRecipe(t, "# .gitlab-ci.yml", &pipeline)
	deploy := pipeline["deploy"]
	deploy.Variables["DISTLOCK_BEARER_TOKEN"] = secret
	for i, line := range deploy.Script {
		if strings.HasPrefix(line, installLine) {
			deploy.Script[i] = imitatedInstall
		}
	}
	return "trap exit 1 TERM\nset -eo pipefail\n: | eval " + quote(strings.Join(deploy.Script, "\n")) + "\nexit 0\n", deploy.Variables
}

func decodeRecipe(t *testing.T, firstLine string, into any) {
	if err := yaml.Unmarshal([]byte(blockWith(t, "recipes", firstLine)), into); err != nil {
		t.Fatal(err)
	}
}

// cancelOnGitHub signals only the step's entry process. The runner kills any other process when the job ends.
func cancelOnGitHub(j *ciJob) {
	syscall.Kill(j.pid, syscall.SIGINT)
	if !j.within(7500*time.Millisecond, j.exited.Load) {
		syscall.Kill(j.pid, syscall.SIGTERM)
	}
	if !j.within(2500*time.Millisecond, j.exited.Load) {
		syscall.Kill(j.pid, syscall.SIGKILL)
	}
	j.kill()
}

// cancelInDocker sends SIGTERM to each process but the container's first, from the highest PID down,
// and waits up to six seconds for each. After ten seconds, it removes the container.
func cancelInDocker(j *ciJob) {
	removal := time.Now().Add(10 * time.Second)
	for _, pid := range slices.Backward(j.processes()) {
		if pid != j.pid && time.Now().Before(removal) {
			syscall.Kill(pid, syscall.SIGTERM)
			j.within(min(6*time.Second, time.Until(removal)), func() bool { return !slices.Contains(j.processes(), pid) })
		}
	}
	j.within(time.Until(removal), j.exited.Load)
	j.kill()
}

// cancelInShell signals the job's process group, and no other process. The real executor waits ten
// minutes until it sends SIGKILL.
func cancelInShell(j *ciJob) {
	syscall.Kill(-j.pid, syscall.SIGTERM)
	if !j.within(15*time.Second, j.hasEnded) {
		syscall.Kill(-j.pid, syscall.SIGKILL)
	}
}

// ciJob is a job's checkout and its processes, which have a session of their own, or two with su.
type ciJob struct {
	job
	t   *testing.T
	dir string
}

// hasEnded reports whether all of the job's processes have exited.
func (j *ciJob) hasEnded() bool { return j.exited.Load() && len(j.processes()) == 0 }

// sessions returns the IDs of the job's sessions.
func (j *ciJob) sessions() []int {
	text, _ := os.ReadFile(filepath.Join(j.dir, shellPIDFile))
	shell, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil { // the shell has not started yet
		return []int{j.pid}
	}
	return []int{j.pid, shell}
}

// processes returns the job's live processes in ascending order.
func (j *ciJob) processes() (pids []int) {
	sessions := j.sessions()
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if sid, _ := unix.Getsid(pid); !slices.Contains(sessions, sid) {
			continue
		}
		if _, err := os.Readlink("/proc/" + entry.Name() + "/exe"); err == nil { // a zombie has none
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	return pids
}

// kill ends all of the job's processes. It stops them first, so that none can react to another's death.
func (j *ciJob) kill() {
	for pids := j.processes(); len(pids) > 0; pids = j.processes() {
		for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
			for _, pid := range pids {
				syscall.Kill(pid, signal)
			}
		}
	}
}

// within reports whether done returns true before one of the runner's time limits ends.
func (j *ciJob) within(limit time.Duration, done func() bool) (ok bool) {
	began := time.Now()
	process.WaitFor(j.t, j.t.Context(), func() bool {
		ok = done()
		return ok || time.Since(began) > limit
	})
	return ok
}
