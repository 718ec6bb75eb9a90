//go:build linux

package kubernetes

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// release is the Helm release "distlock" in its own namespace.
type release struct {
	*namespace
	chart, image string
	valueFlags   []string // the flags of the last install
	credentials  []string // flags for the commands that operate runs
}

// newRelease creates a namespace with the documented peer Secret, for up to three members.
func newRelease(t *testing.T) *release {
	t.Helper()
	chart, err := filepath.Abs(filepath.Join(repository, "docs/deploy/helm/distlock"))
	must(t, err)
	r := &release{namespace: newNamespace(t), chart: chart, image: os.Getenv(imageVariable)}
	if r.image == "" {
		r.image = regexp.MustCompile(`image: "(.*)"`).FindStringSubmatch(r.helm("template", chart, trustPods))[1]
	}
	r.shell(docBlock(t, "kubernetes.md", "sh peers"))
	return r
}

// trustPods is the choice that the current chart requires.
const trustPods = "--set=settings.address=0.0.0.0"

// setValues sets the values for install, as YAML. They override those that suit one busy node.
func (r *release) setValues(values string) {
	base := fmt.Sprintf("{image: %q, antiAffinity: preferred, resources: {requests: {cpu: 10m, memory: 32Mi}}, settings: {election-timeout: 1s}}", r.image)
	r.valueFlags = []string{trustPods, "-f", r.write("base.yaml", base), "-f", r.write("values.yaml", values)}
}

// install installs the chart with the documented command, and returns once the cluster has formed.
func (r *release) install(values string) {
	r.t.Helper()
	r.setValues(values)
	_, command, _ := strings.Cut(strings.TrimSpace(docBlock(r.t, "kubernetes.md", "sh install")), "\n") // the first line sets CHART
	r.withChart(command + " " + strings.Join(r.valueFlags, " "))
}

// withChart runs a script in which $CHART is the chart.
func (r *release) withChart(script string) {
	r.t.Helper()
	r.shell(fmt.Sprintf("CHART=%q\n%s", r.chart, script))
}

// tryUpgrade starts an upgrade that keeps the values of the last install, but none of the upgrades since.
func (r *release) tryUpgrade(flags ...string) (string, error) {
	return r.try("helm", append(append([]string{"upgrade", "--install", "distlock", r.chart}, r.valueFlags...), flags...)...)
}

func (r *release) upgrade(flags ...string) {
	r.t.Helper()
	r.must(r.tryUpgrade(flags...))
}

func (r *release) checkUpgradeRefused(reason string, flags ...string) {
	r.t.Helper()
	_, err := r.tryUpgrade(flags...)
	if err == nil || !strings.Contains(err.Error(), reason) {
		r.t.Fatalf("upgrade with %q: error = %v, want %q", flags, err, reason)
	}
}

func (r *release) awaitRollout() {
	r.t.Helper()
	r.await("the rollout", func() error {
		_, err := r.tryKubectl("rollout", "status", "statefulset/distlock", "--timeout=30s")
		return err
	})
}

// endpoint returns the address of the Service for clients in any namespace.
func (r *release) endpoint() string { return "distlock." + r.name + ".svc:50051" }

// tryDistlock runs a client command outside the cluster, through kubectl port-forward.
func (r *release) tryDistlock(target string, args ...string) (string, error) {
	forward := r.command("kubectl", "--namespace", r.name, "port-forward", "--address", "127.0.0.1", target, ":50051")
	stdout, err := forward.StdoutPipe()
	must(r.t, err, forward.Start())
	defer func() { forward.Process.Kill(); forward.Wait() }()
	var port int
	if _, err := fmt.Fscanf(bufio.NewReader(stdout), "Forwarding from 127.0.0.1:%d", &port); err != nil {
		return "", fmt.Errorf("cannot forward a port to %s: %w", target, err)
	}
	return r.try(binary, append(append(args, fmt.Sprintf("--endpoints=localhost:%d", port)), r.credentials...)...)
}

// operate repeats a client command until it succeeds, because an election can fail it.
func (r *release) operate(args ...string) (out string) {
	r.t.Helper()
	r.await("distlock "+strings.Join(args, " "), func() (err error) {
		out, err = r.tryDistlock("svc/distlock", args...)
		return err
	})
	return out
}

// acquire acquires a lock, which it never releases, and returns the token.
func (r *release) acquire(lock string) uint64 {
	r.t.Helper()
	token, err := parseToken(r.operate("lock", "acquire", lock, "-o", "json"))
	must(r.t, err)
	return token
}

// awaitVoters waits until the cluster has exactly this many members, all of them healthy voters.
// It returns the leader.
func (r *release) awaitVoters(want int) string {
	r.t.Helper()
	var status struct {
		Leader  string
		Members []struct{ Role string }
	}
	r.await(fmt.Sprint(want, " voters"), func() error {
		out := r.operate("cluster", "status", "-o", "json") // fails unless all members are up
		must(r.t, json.Unmarshal([]byte(out), &status))
		voters := 0
		for _, member := range status.Members {
			if member.Role == "voter" {
				voters++
			}
		}
		if voters != want || len(status.Members) != want {
			return fmt.Errorf("status = %s", out)
		}
		return nil
	})
	return status.Leader
}

// loseVolumes replaces pods with ones that have empty volumes.
func (r *release) loseVolumes(pods ...string) {
	r.t.Helper()
	for _, pod := range pods {
		r.kubectl("delete", "pvc/data-"+pod, "pod/"+pod)
	}
}

// checkNoNewCluster restarts the first pod, whose volume must be empty, and checks that it only tries to join.
func (r *release) checkNoNewCluster(after string) {
	r.t.Helper()
	r.kubectl("delete", "pod/distlock-0", "--ignore-not-found")
	r.await("distlock-0 to try to join", func() error {
		log, err := r.tryKubectl("logs", "distlock-0")
		ready, _ := r.tryKubectl("get", "pod/distlock-0", "-o", readyCondition)
		if ready == "True" {
			r.t.Fatalf("a new cluster formed after %s:\n%s", after, log)
		}
		if err == nil && !strings.Contains(log, "cannot join the cluster yet") {
			return fmt.Errorf("log:\n%s", log)
		}
		return err
	})
}

func (r *release) awaitBootstrapJobs() {
	r.t.Helper()
	r.kubectl("wait", "--for=condition=Complete", "job", "--all", "--timeout=10m")
}
