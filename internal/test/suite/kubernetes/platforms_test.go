//go:build linux

package kubernetes

import "testing"

// arbitraryUser has the IDs that OpenShift would assign.
const arbitraryUser = "podSecurityContext: {runAsUser: 1000620000, runAsGroup: 0, fsGroup: 1000620000}\n"

// testQuotaAndArbitraryUser installs, upgrades and restores under a quota that three members fill.
func testQuotaAndArbitraryUser(t *testing.T, r *release) {
	r.kubectl("create", "quota", "members", "--hard=requests.cpu=30m,requests.memory=96Mi,limits.cpu=3,limits.memory=768Mi")
	r.awaitOutput("768Mi", "get", "quota/members", "-o", "jsonpath={.status.hard}")
	r.install(arbitraryUser + "resources: {limits: {cpu: 1, memory: 256Mi}}")
	r.awaitVoters(3)
	r.awaitOutput("1000620000", "get", "pod/distlock-0", "-o", "jsonpath={.spec.securityContext.runAsUser}")
	t.Logf("quota used: %s", r.kubectl("get", "quota/members", "-o", "jsonpath={.status.used}"))
	last := r.acquire("before")

	r.upgrade("--set", "jobs.podLabels.run=second") // replaces the Job
	r.awaitBootstrapJobs()

	r.shell("kubectl exec distlock-0 -- distlock cluster backup - > saved")
	r.withChart(docBlock(t, "kubernetes.md", "sh restore"))
	r.awaitVoters(3)
	if token := r.acquire("restored"); token <= last {
		t.Errorf("token after the restore = %d, want one above %d", token, last)
	}
}

// testReleasedChart upgrades from a release, first with its values and then with some that it lacks.
func testReleasedChart(t *testing.T, r *release) {
	r.installChartOf("ba02cb0", "")
	holder := r.startClient("holder", r)
	r.helm("upgrade", "distlock", r.chart, "--reuse-values", "--wait", "--wait-for-jobs")

	values := arbitraryUser + "commonLabels: {team: shop}\nserviceAccount: {create: true}\nnetworkPolicy: {enabled: true}"
	r.helm("upgrade", "distlock", r.chart, "--reuse-values", "-f", r.write("new.yaml", values))
	r.awaitRollout()
	r.awaitVoters(3)
	holder.checkHold()
}
