package console

import (
	"crypto/tls"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// mustRun runs a program in dir, and fails the test if it is missing or fails.
func mustRun(t *testing.T, dir, program string, args ...string) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v ('make help' lists what 'make console' needs)\n%s", cmd, err, out)
	}
}

// newPKI returns a directory with a CA, a server certificate for host, and the client certificate "ops".
func newPKI(t *testing.T, host string) string {
	t.Helper()
	dir := t.TempDir()
	mustRun(t, dir, binary, "cert", "init")
	mustRun(t, dir, binary, "cert", "server", "--host", host)
	mustRun(t, dir, binary, "cert", "client", "ops")
	return filepath.Join(dir, "pki")
}

// profileTrusting returns a new Firefox profile that trusts the CA in pki.
func profileTrusting(t *testing.T, pki string) string {
	t.Helper()
	profile := t.TempDir()
	mustRun(t, pki, "certutil", "-d", profile, "-N", "--empty-password")
	mustRun(t, pki, "certutil", "-d", profile, "-A", "-n", "distlock", "-t", "C,,", "-i", "ca.crt")
	return profile
}

// visitInFirefox uses the console of an empty server, which must identify the user as principal.
func visitInFirefox(t *testing.T, profile, url, principal string) {
	t.Helper()
	firefox, err := exec.LookPath("firefox-esr")
	if err != nil {
		firefox, err = exec.LookPath("firefox")
	}
	if err != nil {
		t.Fatalf("%v (on Debian, install the firefox-esr package)", err)
	}
	mustRun(t, "testdata/firefox", "node", "visit.mjs", firefox, profile, url, principal)
}

func TestFirefox(t *testing.T) {
	n := serve(t, "--data-dir", t.TempDir()).ready()
	visitInFirefox(t, t.TempDir(), "http://"+n.http, "anonymous")
}

// TestBrowserPresentsClientCertificate uses Firefox, which can select a certificate without a prompt.
func TestBrowserPresentsClientCertificate(t *testing.T) {
	pki := newPKI(t, "127.0.0.1")
	file := func(name string) string { return filepath.Join(pki, name) }
	writeFile(t, file("policy.yaml"), `bindings: [{role: operator, principals: ["cert:ops"]}]`)
	n := serve(t, "--data-dir", t.TempDir(), "--policy", file("policy.yaml"),
		"--tls-cert", file("server.crt"), "--tls-key", file("server.key"), "--tls-client-ca", file("ca.crt"))
	certificate, err := tls.LoadX509KeyPair(file("ops.crt"), file("ops.key"))
	if err != nil {
		t.Fatal(err)
	}
	awaitReady(t, "https://"+n.http+"/", certificate)

	profile := profileTrusting(t, pki)
	mustRun(t, pki, "openssl", "pkcs12", "-export", "-in", "ops.crt", "-inkey", "ops.key", "-out", "ops.p12", "-passout", "pass:test")
	mustRun(t, pki, "pk12util", "-d", profile, "-i", "ops.p12", "-W", "test")
	visitInFirefox(t, profile, "https://"+n.http, "cert:ops")
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// awaitReady waits until the server at a base URL grants locks. Only the browser verifies its certificate.
func awaitReady(t *testing.T, base string, certificates ...tls.Certificate) {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{Certificates: certificates, InsecureSkipVerify: true}, DisableKeepAlives: true}
	eventually(t, base+" is ready", func() bool {
		resp, err := (&http.Client{Transport: transport}).Get(base + "readyz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}
