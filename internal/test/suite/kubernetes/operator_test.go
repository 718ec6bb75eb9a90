//go:build linux

package kubernetes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// poll waits for a condition without a deadline. Probes and cluster status send no events.
func poll(condition func() bool) {
	for !condition() {
		time.Sleep(50 * time.Millisecond)
	}
}

// docBlock returns the code block of a page in docs/ that opens with this info string.
func docBlock(t *testing.T, name, info string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(repository, "docs", name))
	must(t, err)
	_, block, found := strings.Cut(string(page), "```"+info+"\n")
	if !found {
		t.Fatalf("docs/%s has no block %q", name, info)
	}
	block, _, _ = strings.Cut(block, "```")
	return block
}

// shell runs a script in the node's directory. Its kubectl can only create a Secret from a directory.
func (n *node) shell(script string) {
	n.t.Helper()
	const kubectl = `kubectl() { test "$1 $2 $3 $#" = "create secret generic 5"; mkdir -p secrets; cp -r "${5#--from-file=}" "secrets/$4"; }`
	cmd := exec.Command("bash", "-ec", kubectl+"\n"+script)
	cmd.Dir, cmd.Env = n.dir, []string{"PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH")}
	if out, err := n.run(cmd); err != nil {
		n.t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// install creates the documented peer Secret, starts all pods and waits until they are voters.
func install(t *testing.T, values string) *node {
	n := newNode(t, values)
	n.shell(docBlock(t, "kubernetes.md", "sh peers"))
	n.startPods()
	return n
}

// startPods creates the missing pods, and waits until all pods are ready voters.
func (n *node) startPods() {
	n.t.Helper()
	replicas := int(*n.manifests.set.Spec.Replicas)
	for ordinal := range replicas {
		if n.pods[ordinal] == nil {
			n.createPod(ordinal)
		}
	}
	for _, p := range n.pods {
		p.await((*pod).ready)
	}
	poll(func() bool {
		voters := 0
		for _, m := range n.status().Members {
			if m.Role == "voter" && m.Healthy {
				voters++
			}
		}
		return voters == replicas
	})
}

// client returns a distlock command that connects through the documented Service name.
func (n *node) client(args ...string) *exec.Cmd {
	cmd := exec.Command(binary, args...)
	cmd.Dir, cmd.SysProcAttr = n.dir, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "DISTLOCK_ENDPOINTS=distlock." + namespaceName + ".svc:50051", "DISTLOCK_TIMEOUT=1h"}, n.credentials...)
	return cmd
}

// distlock runs a client command that must succeed.
func (n *node) distlock(args ...string) string {
	n.t.Helper()
	out, err := n.run(n.client(args...))
	if err != nil {
		n.t.Fatalf("distlock %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

type status struct {
	Leader  string
	Term    uint64
	Members []struct {
		Role    string
		Healthy bool
	}
}

// status returns the state of the cluster once it has a leader and all its members are up.
func (n *node) status() (s status) {
	poll(func() bool {
		out, err := n.run(n.client("cluster", "status", "-o", "json"))
		return err == nil && json.Unmarshal([]byte(out), &s) == nil
	})
	return s
}

// changeMembers repeats a cluster command until it succeeds, because an election can fail it.
func (n *node) changeMembers(args ...string) {
	var last string
	poll(func() bool {
		out, err := n.run(n.client(append([]string{"cluster"}, args...)...))
		if err != nil && out != last {
			last = out
			fmt.Fprintf(os.Stderr, "%s: retrying cluster %s: %s", n.t.Name(), args[0], out)
		}
		return err == nil
	})
}

// acquire acquires a lock that outlasts the test, and returns its token.
func (n *node) acquire(name string) uint64 {
	n.t.Helper()
	var hold struct{ Token uint64 }
	out := n.distlock("lock", "acquire", name, "--ttl", "1h", "-o", "json")
	must(n.t, json.Unmarshal([]byte(out[strings.Index(out, "{"):]), &hold)) // notices may come first
	return hold.Token
}

// hold acquires a lock with a running client. The returned function checks that the client still
// holds the lock and can release it, and that the next token is higher.
func (n *node) hold() (verify func()) {
	t := n.t
	cmd := n.client("run", "held", "--ttl", "1h", "--", "sh", "-c", "echo $DISTLOCK_TOKEN; cat")
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err, n.do(cmd.Start))
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	var token uint64
	_, err = fmt.Fscan(stdout, &token)
	must(t, err)
	return func() {
		t.Helper()
		n.distlock("lock", "check", "held", "--token", fmt.Sprint(token))
		must(t, stdin.Close(), cmd.Wait())
		if next := n.acquire("held"); next <= token {
			t.Errorf("token %d follows token %d", next, token)
		}
	}
}
