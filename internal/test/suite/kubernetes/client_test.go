//go:build linux

package kubernetes

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// client is a pod that holds a lock. It ends if it loses the lock, whose TTL outlasts the stalls of a busy node.
type client struct {
	*namespace
	pod, lock string
	token     uint64
}

const clientTTL = 2 * time.Minute

// clientPod runs an idle server as the command that holds the lock, because the image has no other program.
const clientPod = `
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: client
      image: %[2]q
      args: [run, %[4]s, --ttl=%[5]v, --, distlock, serve, --in-memory, --address=127.0.0.1, --port=0, --http-address=none]
      env: [{name: DISTLOCK_ENDPOINTS, value: %[3]q}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`

// startClient starts a client of a release in this namespace, and waits until it holds its lock.
// patches are strategic merge patches for the pod, such as one that mounts credentials.
func (n *namespace) startClient(pod string, of *release, patches ...string) *client {
	n.t.Helper()
	c := &client{namespace: n, pod: pod, lock: n.name + "/" + pod}
	manifest := fmt.Sprintf(clientPod, pod, of.image, of.endpoint(), c.lock, clientTTL)
	for _, patch := range patches {
		manifest = n.kubectl("patch", "--local", "-f", n.write("client.yaml", manifest), "-p", patch, "-o", "yaml")
	}
	n.apply(manifest)
	n.await(pod+" to hold its lock", func() error {
		out, err := c.tryDistlock("lock", "get", c.lock, "-o", "json")
		if err == nil {
			c.token, err = parseToken(out)
		}
		return err
	})
	return c
}

// tryDistlock runs a command in the pod, which connects through the Service.
// The pods request little CPU, so a busy node can delay a response beyond the default timeout.
func (c *client) tryDistlock(args ...string) (string, error) {
	args = append(args, "--timeout", "2m")
	return c.tryKubectl(append([]string{"exec", c.pod, "--", "distlock"}, args...)...)
}

// checkHold checks that the client has held its lock without interruption.
func (c *client) checkHold() {
	c.t.Helper()
	c.must(c.tryDistlock("lock", "check", c.lock, "--token", fmt.Sprint(c.token)))
}

// acquireUntil acquires one lock after another until ctx ends, and returns their number. Every
// request must succeed, and get a higher token.
func (c *client) acquireUntil(ctx context.Context) (int, error) {
	last, grants := c.token, 0
	for ; ctx.Err() == nil; grants++ {
		out, err := c.tryDistlock("lock", "acquire", fmt.Sprint("load/", grants), "-o", "json")
		if err != nil {
			return grants, err
		}
		token, err := parseToken(out)
		if err != nil || token <= last {
			return grants, fmt.Errorf("grant = %s, want a token above %d", out, last)
		}
		last = token
		time.Sleep(250 * time.Millisecond)
	}
	return grants, nil
}

var tokenField = regexp.MustCompile(`"token": ?"?([1-9]\d*)`)

// parseToken returns the first token in a command's JSON output.
func parseToken(out string) (uint64, error) {
	match := tokenField.FindStringSubmatch(out)
	if match == nil {
		return 0, fmt.Errorf("no token in %q", out)
	}
	return strconv.ParseUint(match[1], 10, 64)
}
