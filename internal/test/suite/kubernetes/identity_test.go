//go:build linux

package kubernetes

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// projectedToken is a patch that gives a client a service account token with the shortest lifetime
// that Kubernetes allows, and with its default mode.
const projectedToken = `
spec:
  containers:
    - name: client
      env:
        - {name: DISTLOCK_TOKEN_FILE, value: /distlock/token}
        - {name: DISTLOCK_TLS_CA, value: /distlock/ca.crt}
      volumeMounts: [{name: distlock, mountPath: /distlock}]
  volumes:
    - name: distlock
      projected:
        sources:
          - serviceAccountToken: {path: token, audience: distlock, expirationSeconds: 600}
          - configMap: {name: distlock-ca}
`

// testWorkloadIdentity takes about 13 minutes, because it waits for the kubelet to rotate a token
// and for the old one to expire.
func testWorkloadIdentity(t *testing.T, r *release) {
	var discovery struct{ Issuer string }
	document, err := r.tryKubectl("get", "--raw", "/.well-known/openid-configuration")
	if err != nil {
		t.Skipf("the cluster has no issuer discovery, which needs an https:// --service-account-issuer: %v", err)
	}
	must(t, json.Unmarshal([]byte(document), &discovery))

	namespaces := []*namespace{newNamespace(t), newNamespace(t)}
	r.write("policy.yaml", "") // the documented commands copy it, but the chart's policy replaces it
	r.shell(docBlock(t, "kubernetes.md", "sh files"))
	tls := strings.Replace(docBlock(t, "kubernetes.md", "yaml values"), "  policy: /etc/distlock/files/policy.yaml\n", "", 1)
	identity := fmt.Sprintf("{enabled: true, issuer: %q, namespaces: [%s, %s]}", discovery.Issuer, namespaces[0].name, namespaces[1].name)
	r.install(tls + "members: 1\nworkloadIdentity: " + identity)
	var clients []*client
	for _, n := range namespaces {
		n.kubectl("create", "configmap", "distlock-ca", "--from-file="+r.dir+"/pki/ca.crt")
		clients = append(clients, n.startClient("holder", r, projectedToken))
	}
	for i, c := range clients {
		for _, lock := range []string{clients[1-i].lock, c.name + "-b/holder"} {
			_, err := c.tryDistlock("lock", "acquire", lock)
			if want := "jwt:k8s:system:serviceaccount:" + c.name + ":default may not acquire"; err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("acquiring %s: error = %v, want %q", lock, err, want)
			}
		}
		t.Logf("%s holds %s with token %d, and is denied %s", c.name, c.lock, c.token, clients[1-i].lock)
	}

	c := clients[0]
	first := c.tokenExpiry()
	c.await("the kubelet to rotate the token", func() error {
		time.Sleep(10 * time.Second)
		if !c.tokenExpiry().After(first) {
			return fmt.Errorf("the token still expires at %v", first)
		}
		return nil
	})
	t.Logf("the kubelet replaced the token %v before the server stops accepting it", time.Until(first).Round(time.Second))
	time.Sleep(time.Until(first.Add(clientTTL))) // by then, only the new token can have kept the lease alive
	c.checkHold()
	t.Logf("%s is still held with token %d, %v after the first JWT ended", c.lock, c.token, time.Since(first).Round(time.Second))
}

// tokenExpiry returns when the server stops accepting the pod's current token.
func (c *client) tokenExpiry() time.Time {
	c.t.Helper()
	var identity struct{ TokenExpiresAt time.Time }
	must(c.t, json.Unmarshal([]byte(c.must(c.tryDistlock("whoami", "-o", "json"))), &identity))
	return identity.TokenExpiresAt
}
