//go:build linux

package kubernetes

import (
	"bytes"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
)

func logs(text string) func(*pod) bool {
	return func(p *pod) bool { return strings.Contains(p.log(), text) }
}

// checkWaiting checks that Kubernetes would keep a pod running, but send it no clients.
func checkWaiting(t *testing.T, p *pod) {
	t.Helper()
	if p.await((*pod).live); p.ready() {
		t.Fatalf("%s is ready, but should be waiting for other members", p.name)
	}
}

// TestOrderedStart starts each pod while the names of the later ones do not resolve.
func TestOrderedStart(t *testing.T) {
	n := newNode(t, "")
	n.shell(docBlock(t, "kubernetes.md", "sh peers"))
	checkWaiting(t, n.createPod(0))
	checkWaiting(t, n.createPod(1))
	n.startPods()
	if token := n.acquire("a"); token != 1 {
		t.Errorf("the first token is %d", token)
	}
	client := http.Client{Transport: &http.Transport{DialContext: n.pods[0].dial, DisableKeepAlives: true}}
	for _, host := range []string{"distlock", "distlock.default", "distlock.default.svc", "distlock.default.svc.cluster.local"} {
		request, err := http.NewRequest("GET", "http://"+n.pods[0].address("http")+"/v1/cluster/status", nil)
		must(t, err)
		request.Host = host
		response, err := client.Do(request)
		must(t, err)
		if response.Body.Close(); response.StatusCode != http.StatusOK {
			t.Errorf("the HTTP API rejects the Service name %s: %s", host, response.Status)
		}
	}
}

// TestPodsReturnWithNewAddresses kills one pod, and then all of them at once.
func TestPodsReturnWithNewAddresses(t *testing.T) {
	n := install(t, "")
	verify := n.hold()
	n.changeMembers("transfer", "distlock-1")
	n.pods[1].delete(syscall.SIGKILL)
	n.startPods()

	n.apply("join: true") // the Service that --join names has no ready pod
	for _, p := range n.listPods() {
		p.delete(syscall.SIGKILL)
	}
	checkWaiting(t, n.createPod(0))
	n.startPods()
	verify()
}

// TestRollingUpdate makes each pod the leader just before its hook runs.
func TestRollingUpdate(t *testing.T) {
	n := install(t, "")
	verify := n.hold()
	n.apply("join: true")
	for _, p := range []*pod{n.pods[2], n.pods[1], n.pods[0]} {
		poll(func() bool { // an unrelated election can spoil an attempt
			n.changeMembers("transfer", p.name)
			before := n.status()
			out, err := p.preStop()
			again, againErr := p.preStop()
			after := n.status()
			switch {
			case before.Leader != p.name:
				return false
			case after.Term == before.Term:
				t.Fatalf("the hook left %s the leader: %v: %s", p.name, err, out)
			case out != after.Leader+" is now the leader\n":
				return false
			case againErr != nil || again != "nothing to do: "+p.name+" is not the leader\n":
				t.Fatalf("the hook on a follower: %v: %s", againErr, again)
			}
			return true
		})
		p.delete(syscall.SIGTERM)
		n.createPod(p.ordinal).await((*pod).ready)
	}
	verify()
}

func TestScaleUpAndDown(t *testing.T) {
	n := install(t, "members: 1")
	verify := n.hold()
	if out, err := n.pods[0].preStop(); err != nil || !strings.HasPrefix(out, "nothing to do") {
		t.Fatalf("the hook on a single member: %v: %s", err, out)
	}

	n.apply("members: 3") // the operator forgets join=true
	added := []*pod{n.createPod(1), n.createPod(2)}
	for _, p := range added {
		p.awaitRejection("with --join")
		p.delete(syscall.SIGKILL)
	}
	n.apply("{members: 3, join: true}")
	n.startPods()
	n.pods[0].delete(syscall.SIGTERM) // the new members must have the lock
	verify()
	n.startPods()

	token := n.acquire("kept")
	for _, p := range []*pod{n.pods[2], n.pods[1]} {
		n.changeMembers("remove", p.name)
		p.awaitRejection("was removed")
		p.loseVolume()
	}
	n.apply("{members: 1, join: true}")
	n.startPods()
	if next := n.acquire("next"); next <= token {
		t.Errorf("token %d follows token %d", next, token)
	}
}

// TestLostVolume uses the first pod, because that one writes the first entry of a new cluster.
func TestLostVolume(t *testing.T) {
	n := install(t, "")
	verify := n.hold()
	n.pods[0].loseVolume()
	n.createPod(0).awaitRejection("already has a member distlock-0")

	// The pod must also not form a cluster while the others are down.
	n.pods[0].loseVolume()
	n.pods[1].delete(syscall.SIGKILL)
	n.pods[2].delete(syscall.SIGKILL)
	empty := n.createPod(0)
	empty.await(logs("waiting for all members"))
	checkWaiting(t, empty)
	n.apply("join: true")
	n.createPod(1)
	n.createPod(2)
	empty.awaitRejection("already has a member distlock-0")

	empty.loseVolume()
	n.createPod(0).awaitRejection("distlock cluster remove distlock-0")
	n.changeMembers("remove", "distlock-0")
	n.pods[0].start()
	n.startPods()
	verify()
}

// TestRestoreAfterLosingEveryVolume checks that join=true keeps tokens from starting over.
func TestRestoreAfterLosingEveryVolume(t *testing.T) {
	n := install(t, "members: 1")
	backup, p := new(bytes.Buffer), n.pods[0]
	cmd := p.command("distlock", "cluster", "backup", "-")
	cmd.Stdout = backup
	must(t, p.do(cmd.Start), cmd.Wait())
	token := n.acquire("a")

	n.apply("{members: 1, join: true}")
	p.loseVolume()
	p = n.createPod(0)
	p.await(logs("cannot join the cluster yet"))
	checkWaiting(t, p)
	p.delete(syscall.SIGTERM)

	p = n.preparePod(0)
	cmd = p.command(strings.Fields("distlock cluster restore - --data-dir /var/lib/distlock --node-id distlock-0 --force --holders-stopped")...)
	cmd.Stdin = backup
	if out, err := p.run(cmd); err != nil {
		t.Fatalf("restore: %v: %s", err, out)
	}
	n.apply("{members: 3, join: true}")
	n.startPods()
	if next := n.acquire("a"); next <= token {
		t.Errorf("token %d follows token %d", next, token)
	}
}

// TestTLSAndPolicy follows the page's section on securing the client ports.
func TestTLSAndPolicy(t *testing.T) {
	values := docBlock(t, "kubernetes.md", "yaml values")
	n := newNode(t, values+"members: 1")
	must(t, os.WriteFile(n.path("policy.yaml"), []byte(`bindings: [{role: operator, principals: ["cert:ops"]}]`), 0o644))
	n.shell(docBlock(t, "kubernetes.md", "sh peers") + docBlock(t, "kubernetes.md", "sh files") + "distlock cert client ops")
	n.credentials = []string{"DISTLOCK_TLS_CA=pki/ca.crt", "DISTLOCK_TLS_CERT=pki/ops.crt", "DISTLOCK_TLS_KEY=pki/ops.key"}
	n.startPods()
	verify := n.hold()

	n.apply(values + "join: true")
	for _, p := range []*pod{n.createPod(1), n.createPod(2)} {
		p.await(logs("waiting to be added by an operator"))
		checkWaiting(t, p)
		n.changeMembers("add", p.name, p.name+".distlock-members.default.svc:50052")
	}
	n.startPods()

	leader := n.pods[0]
	poll(func() bool { // an unrelated election can spoil an attempt
		n.changeMembers("transfer", leader.name)
		out, err := leader.preStop()
		if !strings.Contains(out, "is not the leader") && !strings.Contains(out, "anonymous") {
			t.Fatalf("the hook should fail only for lack of credentials: %v: %s", err, out)
		}
		return err != nil
	})
	leader.delete(syscall.SIGTERM)
	verify()
}
