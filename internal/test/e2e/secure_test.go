//go:build linux

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

// pki is a directory of certificates, made as a user makes them.
type pki struct {
	t   *testing.T
	dir string
}

func newPKI(t *testing.T) *pki {
	p := &pki{t, filepath.Join(t.TempDir(), "pki")}
	p.cert("init")
	return p
}

func (p *pki) cert(args ...string) {
	p.t.Helper()
	if out, err := exec.Command(binary, append(append([]string{"cert"}, args...), "--dir", p.dir)...).CombinedOutput(); err != nil {
		p.t.Fatalf("cert %v: %v: %s", args, err, out)
	}
}

func (p *pki) file(name string) string { return filepath.Join(p.dir, name) }

// as are the flags of a client with a certificate; without one for "".
func (p *pki) as(name string) []string {
	flags := []string{"--tls-ca", p.file("ca.crt")}
	if name != "" {
		flags = append(flags, "--tls-cert", p.file(name+".crt"), "--tls-key", p.file(name+".key"))
	}
	return flags
}

// serverFlags are the flags of a server with the directory's certificate.
func (p *pki) serverFlags(more ...string) []string {
	return append([]string{"--in-memory", "--run-async", "--tls-cert", p.file("server.crt"), "--tls-key", p.file("server.key"), "--tls-client-ca", p.file("ca.crt")}, more...)
}

// TestTLS: who may connect, by the flags of both sides, and what a client is
// told who may not.
func TestTLS(t *testing.T) {
	t.Parallel()
	ours, theirs := newPKI(t), newPKI(t)
	for _, p := range []*pki{ours, theirs} {
		p.cert("server", "--host", "127.0.0.1", "--host", "localhost")
		p.cert("client", "alice")
		p.cert("client", "spiffe://ours/api")
		p.cert("client", "spiffe://theirs/job")
	}
	sent := func(p *pki, name string) []string { return append(ours.as(""), p.as(name)[2:]...) }
	type row struct {
		name   string
		client []string
		code   int
		says   string
	}
	for _, c := range []struct {
		server []string
		rows   []row
	}{
		{ours.serverFlags(), []row{
			{"a certificate where one may be shown", ours.as("alice"), 0, "acquired a"},
			{"none where one may be shown", ours.as(""), 0, "acquired a"},
			{"another authority's certificate", sent(theirs, "alice"), 1, "TLS: the server refuses this client's certificate (unknown certificate authority): give one for clients"},
			{"another authority's server", theirs.as("alice"), 1, "certificate signed by unknown authority: give the authority of the servers with --tls-ca"},
			{"plaintext", nil, 1, "the server wants TLS: give its authority with --tls-ca"},
		}},
		{ours.serverFlags("--tls-client-auth", "require"), []row{
			{"a certificate where one is required", ours.as("alice"), 0, "acquired a"},
			{"none where one is required", ours.as(""), 1, "the server wants a certificate of this client: give --tls-cert"},
			{"a server's certificate as a client's", ours.as("server"), 1, "TLS: the server refuses this client's certificate (bad certificate)"},
		}},
		{ours.serverFlags("--tls-trust-domain", "theirs="+theirs.file("ca.crt")), []row{
			{"their workload", sent(theirs, "job"), 0, "acquired a"},
			{"ours, which has no file of its own", sent(ours, "api"), 0, "acquired a"},
			{"ours, which they have signed", sent(theirs, "api"), 1, "bad certificate"},
			{"theirs, which we have signed", sent(ours, "job"), 1, "bad certificate"},
			{"another name, which they have signed", sent(theirs, "alice"), 1, "bad certificate"},
		}},
		{ours.serverFlags("--tls-mode", "optional"), []row{
			{"plaintext where it is accepted", nil, 0, "acquired a"},
			{"TLS where plaintext is accepted", ours.as("alice"), 0, "acquired a"},
		}},
		{[]string{"--in-memory"}, []row{
			{"TLS where there is none", ours.as(""), 1, "the server has no TLS: leave out --tls"},
		}},
	} {
		srv := startServer(t, c.server...)
		for i, row := range c.rows {
			out, code := srv.try(append([]string{"lock", "acquire", fmt.Sprint("a", i)}, row.client...)...)
			if code != row.code || !strings.Contains(out, row.says) {
				t.Errorf("%s: exit code %d, want %d and %q:\n%s", row.name, code, row.code, row.says, out)
			}
			if code == 1 && !strings.HasPrefix(out, "distlock: no connection is possible: ") { // no repeat would help
				t.Errorf("%s: it repeats the call:\n%s", row.name, out)
			}
			if strings.Contains(out, "rpc error") || strings.Contains(out, "desc =") {
				t.Errorf("%s: not plain:\n%s", row.name, out)
			}
		}
	}
}

// TestTLSVersions, asked of OpenSSL: 1.2 at least, HTTP/2 alone, and the
// authority that verifies.
func TestTLSVersions(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	p := newPKI(t)
	p.cert("server", "--host", "127.0.0.1")
	p.cert("client", "alice")
	srv := startServer(t, p.serverFlags()...)
	ask := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "openssl", append([]string{"s_client", "-connect", srv.address, "-CAfile", p.file("ca.crt"), "-verify_ip", "127.0.0.1", "-verify_return_error"}, args...)...)
		cmd.Stdin = strings.NewReader("")
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	for _, row := range []struct {
		args []string
		want string
	}{
		{[]string{"-alpn", "h2"}, "TLSv1.3"},
		{[]string{"-alpn", "h2", "-tls1_2", "-cert", p.file("alice.crt"), "-key", p.file("alice.key")}, "TLSv1.2"},
		{[]string{"-alpn", "h2"}, "ALPN protocol: h2"},
		{[]string{"-alpn", "h2"}, "Verify return code: 0 (ok)"},
		{[]string{"-alpn", "h2", "-tls1_1", "-cipher", "ALL:@SECLEVEL=0"}, "alert protocol version"},
		{[]string{"-alpn", "http/1.1"}, "No ALPN negotiated"},
	} {
		if out := ask(row.args...); !strings.Contains(out, row.want) {
			t.Errorf("%v: no %q in\n%s", row.args, row.want, out)
		}
	}
}

// TestCertificatesAreReplaced: SIGHUP makes a server load its files again. It uses them for
// new connections, and goes on with the previous ones if they are broken. The client
// loads its own files by itself, and connects without them when they are gone.
func TestCertificatesAreReplaced(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	p.cert("server", "--host", "127.0.0.1")
	p.cert("client", "alice")
	srv := startServer(t, p.serverFlags("--tls-client-auth", "require")...)
	files := client.TLSFiles{CA: p.file("ca.crt"), Cert: p.file("alice.crt"), Key: p.file("alice.key")}
	c := newClient(t, []string{srv.address}, client.WithTLSFiles(files), client.WithCallTimeout(time.Hour))
	ctx := t.Context()
	lock, err := c.Acquire(ctx, "a", client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	rename := func(from, to string) {
		t.Helper()
		for _, file := range []string{files.Cert, files.Key} {
			if err := os.Rename(file+from, file+to); err != nil {
				t.Fatal(err)
			}
		}
	}
	rename("", ".gone")
	srv.kill()
	srv.start()
	if lock, err = c.Acquire(ctx, "a", client.TTL(time.Hour)); err != nil { // the server was in memory
		t.Fatal(err)
	}
	rename(".gone", "")
	hangUp := func(want string) {
		t.Helper()
		srv.signal(syscall.SIGHUP)
		waitFor(t, ctx, func() bool { return strings.Contains(srv.logs(), want) })
		if err := lock.SetValue(ctx, "kept"); err != nil {
			t.Errorf("the lock was lost: %v", err)
		}
		srv.must(append([]string{"lock", "get", "a"}, p.as("alice")...)...)
	}
	p.cert("init", "--rotate")
	p.cert("server", "--renew")
	p.cert("client", "alice", "--renew")
	hangUp(`files are loaded {"what": "the certificates for clients"`)
	if err := os.WriteFile(p.file("server.crt"), []byte("nothing"), 0o600); err != nil {
		t.Fatal(err)
	}
	hangUp(`said before {"what": "the certificates for clients"`)

	without := startServer(t, "--in-memory")
	without.signal(syscall.SIGHUP)
	without.must("lock", "acquire", "a")
}

// TestANodeThatMayNotJoinIsAddedByAnOperator: it says what to do, and asks
// seldom, for each question is a refusal in the cluster's audit.
func TestANodeThatMayNotJoinIsAddedByAnOperator(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	file := func(name, text string) string {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	out, err := exec.CommandContext(ctx, binary, "token", "new", "op", "--tokens", filepath.Join(dir, "tokens")).Output()
	if err != nil {
		t.Fatal(err)
	}
	token := file("op.token", string(out))
	audit := filepath.Join(dir, "audit")
	s := startServer(t, "--data-dir", filepath.Join(dir, "1"), "--node-id", "n1", "--peer-address", freeAddress(t), "--tokens", filepath.Join(dir, "tokens"),
		"--policy", file("policy", "bindings: [{role: operator, principals: [\"token:op\"]}]\n"), "--audit-log", audit)
	peer := freeAddress(t)
	joins := newServer(t, "--data-dir", filepath.Join(dir, "2"), "--node-id", "n2", "--peer-address", peer, "--join", s.address)
	began := time.Now()
	joins.spawn()
	waitFor(t, ctx, func() bool { return strings.Contains(joins.logs(), "distlock cluster add n2 "+peer) })
	waitFor(t, ctx, func() bool {
		out, code := s.try("cluster", "add", "n2", peer, "--token-file", token)
		return code == 0 || strings.Contains(out, "n2 is")
	})
	waitFor(t, ctx, func() bool { return strings.Contains(joins.logs(), "joined as a voter") })
	s.stop(syscall.SIGTERM)
	text, err := os.ReadFile(audit)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), `"outcome":"denied"`); n < 1 || n > 1+int(time.Since(began)/time.Minute) {
		t.Errorf("%d refusals:\n%s", n, text)
	}
}
