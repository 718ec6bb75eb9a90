//go:build linux

package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/build"
)

// TestCluster follows docs/kubernetes.md on a real cluster.
func TestCluster(t *testing.T) {
	if os.Getenv(kubeconfigVariable) == "" {
		t.Fatalf("%s is not set: set it to the kubeconfig file of a test cluster (see docs/dev/testing.md)", kubeconfigVariable)
	}
	t.Run("workload identity", func(t *testing.T) { // long but mostly idle, so it does not wait for a turn
		t.Parallel()
		testWorkloadIdentity(t, newRelease(t))
	})
	running := make(chan struct{}, 3) // more scenarios at once would starve a cluster with two CPUs
	for name, scenario := range map[string]func(*testing.T, *release){
		"rolling update":            testRollingUpdate,
		"lost leader and volume":    testLostLeaderAndVolume,
		"scaling":                   testScaling,
		"total loss and restore":    testTotalLossAndRestore,
		"plain manifests":           testPlainManifests,
		"TLS and policy":            testTLSAndPolicy,
		"quota and arbitrary user":  testQuotaAndArbitraryUser,
		"released chart":            testReleasedChart,
		"earlier chart":             testEarlierChart,
		"earlier chart, total loss": testEarlierChartAfterTotalLoss,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			running <- struct{}{}
			defer func() { <-running }()
			scenario(t, newRelease(t))
		})
	}
}

func testRollingUpdate(t *testing.T, r *release) {
	r.install("")
	holder := newNamespace(t).startClient("holder", r)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		grants, err := holder.acquireUntil(ctx)
		t.Logf("%d locks were granted during the update", grants)
		if err != nil {
			t.Error(err)
		}
	})
	r.upgrade("--set", "settings.log-format=json")
	r.awaitRollout()
	r.awaitOutput(`"msg":`, "logs", "distlock-0")
	holder.checkHold()
}

func testLostLeaderAndVolume(t *testing.T, r *release) {
	r.install("")
	holder := r.startClient("holder", r)
	leader := r.awaitVoters(3)
	r.kubectl("delete", "pod", leader)
	deleted := time.Now()
	r.awaitReady(leader)
	t.Logf("the replaced leader was ready after %v", time.Since(deleted).Round(time.Second))
	r.awaitVoters(3)
	holder.checkHold()

	r.loseVolumes("distlock-0")
	r.awaitOutput("distlock cluster remove distlock-0", "logs", "distlock-0")
	r.awaitOutput("2", "get", "statefulset/distlock", "-o", "jsonpath={.status.readyReplicas}")
	r.checkUpgradeRefused("would remove the majority", "--set", "settings.log-format=json")
	r.upgrade("--set", "forceRevision=2") // changes no pod
	r.checkUpgradeRefused("forceRevision=3", "--reuse-values")

	r.shell(docBlock(t, "kubernetes.md", "sh replace"))
	r.awaitVoters(3)
	holder.checkHold()

	// An update that is stuck at the highest pod can be corrected.
	r.awaitRollout()
	r.upgrade("--set", "settings.log-format=invalid")
	r.awaitOutput("log-format", "logs", "distlock-2")
	r.upgrade()
	r.kubectl("delete", "pod/distlock-2", "--ignore-not-found") // the StatefulSet may be replacing it already
	r.awaitVoters(3)
	holder.checkHold()
}

func testScaling(t *testing.T, r *release) {
	r.install("members: 1")
	holder := r.startClient("holder", r)
	r.withChart(docBlock(t, "kubernetes.md", "sh scale-up"))
	r.awaitVoters(5)
	holder.checkHold()

	r.withChart(docBlock(t, "kubernetes.md", "sh scale-down"))
	r.awaitVoters(3)
	holder.checkHold()
}

func testTotalLossAndRestore(t *testing.T, r *release) {
	r.install("members: 1")
	r.shell(docBlock(t, "kubernetes.md", "sh backup"))
	r.acquire("before")
	r.helm("uninstall", "distlock", "--wait")
	r.install("members: 1")
	last := r.acquire("reinstalled")
	if last == 1 {
		t.Error("tokens restarted at 1 after a reinstallation over the old volume")
	}
	r.checkUpgradeRefused("set fullnameOverride=distlock", "--set", "fullnameOverride=other")

	r.loseVolumes("distlock-0")
	r.checkNoNewCluster("the loss of the volume")
	r.upgrade("--set", "settings.log-format=json")
	r.helm("rollback", "distlock", "1")
	r.checkNoNewCluster("an upgrade and a rollback")
	r.helm("uninstall", "distlock", "--wait")
	r.upgrade("--set", "members=3")
	r.awaitBootstrapJobs()
	r.checkNoNewCluster("a reinstallation with more members")

	r.withChart(docBlock(t, "kubernetes.md", "sh restore"))
	r.awaitVoters(3)
	if token := r.acquire("restored"); token <= last {
		t.Errorf("token after the restore = %d, want one above %d", token, last)
	}
}

// testPlainManifests covers every tool that only applies the output of helm template.
func testPlainManifests(t *testing.T, r *release) {
	r.setValues("members: 1")
	manifests := r.helm(append([]string{"template", "distlock", r.chart, "--namespace=other"}, r.valueFlags...)...)
	r.apply(manifests)
	r.awaitBootstrapJobs()
	r.acquire("first")
	r.loseVolumes("distlock-0")
	r.kubectl("delete", "jobs", "--all")
	r.apply(manifests)
	r.awaitBootstrapJobs()
	r.checkNoNewCluster("applying the manifests again")
}

func testTLSAndPolicy(t *testing.T, r *release) {
	r.write("policy.yaml", `bindings: [{role: operator, principals: ["cert:ops"]}]`)
	r.shell(docBlock(t, "kubernetes.md", "sh files") + "distlock cert client ops")
	r.credentials = []string{"--tls-ca=pki/ca.crt", "--tls-cert=pki/ops.crt", "--tls-key=pki/ops.key"}
	r.install(docBlock(t, "kubernetes.md", "yaml values") + "members: 1")
	r.upgrade("--set", "members=3")
	for _, pod := range []string{"distlock-1", "distlock-2"} {
		r.awaitOutput("waiting to be added by an operator", "logs", pod)
		r.operate("cluster", "add", pod, fmt.Sprintf("%s.distlock-members.%s.svc:50052", pod, r.name))
	}
	r.awaitVoters(3)
	r.acquire("secured")
}

// beforeBootstrapJob is the last commit whose chart had no bootstrap Job.
const beforeBootstrapJob = "1fb0b80"

// installChartOf installs a commit's chart with the current image. That image needs the setting address,
// so it is removed from the settings that a copy of the chart reserves.
func (r *release) installChartOf(commit, values string) (chart string) {
	r.t.Helper()
	chart = filepath.Join(r.dir, commit)
	must(r.t, os.CopyFS(chart, os.DirFS(filepath.Join(build.CheckOut(r.t, commit), "docs/deploy/helm/distlock"))))
	helpers := filepath.Join(chart, "templates/_helpers.tpl")
	text, err := os.ReadFile(helpers)
	must(r.t, err, os.WriteFile(helpers, bytes.Replace(text, []byte(`list "address" `), []byte("list "), 1), 0o600))
	r.setValues(values)
	r.helm(append([]string{"install", "distlock", chart, "--wait"}, r.valueFlags...)...)
	return chart
}

func testEarlierChart(t *testing.T, r *release) {
	r.installChartOf(beforeBootstrapJob, "")
	holder := r.startClient("holder", r)
	r.helm("upgrade", "distlock", r.chart, "--reuse-values")
	r.awaitRollout()
	r.awaitBootstrapJobs()
	holder.checkHold()
	r.awaitOutput("DISTLOCK_JOIN", "get", "configmap/distlock-bootstrap", "-o", "yaml")
}

// testEarlierChartAfterTotalLoss drops join=true when only the StatefulSet shows that a cluster has existed.
func testEarlierChartAfterTotalLoss(t *testing.T, r *release) {
	earlier := r.installChartOf(beforeBootstrapJob, "members: 1")
	r.helm("upgrade", "distlock", earlier, "--reuse-values", "--set", "join=true")
	r.loseVolumes("distlock-0")
	r.upgrade()
	r.awaitBootstrapJobs()
	r.checkNoNewCluster("an upgrade without join=true")
}
