//go:build full && linux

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
	"github.com/distlock/distlock/internal/test/kit/process"
)

// pki is a directory of certificates created with `distlock cert`.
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
	if out, err := exec.Command(process.Binary, append(append([]string{"cert"}, args...), "--dir", p.dir)...).CombinedOutput(); err != nil {
		p.t.Fatalf("cert %v: %v: %s", args, err, out)
	}
}

func (p *pki) file(name string) string { return filepath.Join(p.dir, name) }

// clientFlags returns the TLS flags for the named client, or for one without a certificate if name
// is empty.
func (p *pki) clientFlags(name string) []string {
	flags := []string{"--tls-ca", p.file("ca.crt")}
	if name != "" {
		flags = append(flags, "--tls-cert", p.file(name+".crt"), "--tls-key", p.file(name+".key"))
	}
	return flags
}

// serverFlags returns the flags for a server that uses this directory's certificate.
func (p *pki) serverFlags(more ...string) []string {
	return append([]string{
		"--in-memory", "--run-async", "--tls-cert", p.file("server.crt"), "--tls-key", p.file("server.key"),
		"--tls-client-ca", p.file("ca.crt"), "--tls-client-auth", "optional",
	}, more...)
}

// TestTLS checks which combinations of server and client flags can connect, and the error that a
// rejected client reports.
func TestTLS(t *testing.T) {
	t.Parallel()
	ours, theirs := newPKI(t), newPKI(t)
	for _, p := range []*pki{ours, theirs} {
		p.cert("server", "--host", "127.0.0.1", "--host", "localhost")
		p.cert("client", "alice")
		p.cert("client", "spiffe://ours/api")
		p.cert("client", "spiffe://theirs/job")
	}
	sent := func(p *pki, name string) []string { return append(ours.clientFlags(""), p.clientFlags(name)[2:]...) }
	type row struct {
		name   string
		client []string
		code   int
		want   string
	}
	for _, c := range []struct {
		server []string
		rows   []row
	}{
		{ours.serverFlags(), []row{
			{"optional certificate, presented", ours.clientFlags("alice"), 0, "acquired a"},
			{"optional certificate, omitted", ours.clientFlags(""), 0, "acquired a"},
			{"client certificate from another CA", sent(theirs, "alice"), 1, "TLS: the server rejected the client certificate (unknown certificate authority); use an unexpired client certificate"},
			{"server certificate from another CA", theirs.clientFlags("alice"), 1, "certificate signed by unknown authority; specify the server's CA with --tls-ca"},
			{"plaintext", nil, 1, "the server requires TLS; specify its CA with --tls-ca"},
		}},
		{ours.serverFlags("--tls-client-auth", "require"), []row{
			{"required certificate, presented", ours.clientFlags("alice"), 0, "acquired a"},
			{"required certificate, omitted", ours.clientFlags(""), 1, "the server requires a client certificate; set --tls-cert"},
			{"server certificate used by a client", ours.clientFlags("server"), 1, "TLS: the server rejected the client certificate (bad certificate)"},
		}},
		{ours.serverFlags("--tls-trust-domain", "theirs="+theirs.file("ca.crt")), []row{
			{"their workload", sent(theirs, "job"), 0, "acquired a"},
			{"our workload, whose trust domain has no CA file", sent(ours, "api"), 0, "acquired a"},
			{"our workload, signed by their CA", sent(theirs, "api"), 1, "bad certificate"},
			{"their workload, signed by our CA", sent(ours, "job"), 1, "bad certificate"},
			{"plain name, signed by their CA", sent(theirs, "alice"), 1, "bad certificate"},
		}},
		{ours.serverFlags("--tls-mode", "optional"), []row{
			{"plaintext where it is accepted", nil, 0, "acquired a"},
			{"TLS where plaintext is accepted", ours.clientFlags("alice"), 0, "acquired a"},
		}},
		{[]string{"--in-memory"}, []row{
			{"TLS to a plaintext server", ours.clientFlags(""), 1, "the server does not use TLS; remove --tls"},
		}},
	} {
		srv := process.StartServer(t, c.server...)
		for i, row := range c.rows {
			out, code := srv.Try(append([]string{"lock", "acquire", fmt.Sprint("a", i)}, row.client...)...)
			if code != row.code || !strings.Contains(out, row.want) {
				t.Errorf("%s: exit code %d, want %d and %q:\n%s", row.name, code, row.code, row.want, out)
			}
			if code == 1 && !strings.HasPrefix(out, "distlock: cannot connect: ") { // retrying cannot help
				t.Errorf("%s: the client retried a permanent error:\n%s", row.name, out)
			}
			if strings.Contains(out, "rpc error") || strings.Contains(out, "desc =") {
				t.Errorf("%s: the output contains a raw gRPC error:\n%s", row.name, out)
			}
		}
	}
}

// TestTLSVersions uses OpenSSL to check that the server requires TLS 1.2 or later, negotiates only
// HTTP/2, and presents a certificate that verifies against the CA.
func TestTLSVersions(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	p := newPKI(t)
	p.cert("server", "--host", "127.0.0.1")
	p.cert("client", "alice")
	srv := process.StartServer(t, p.serverFlags()...)
	call := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "openssl", append([]string{"s_client", "-connect", srv.Address, "-CAfile", p.file("ca.crt"), "-verify_ip", "127.0.0.1", "-verify_return_error"}, args...)...)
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
		if out := call(row.args...); !strings.Contains(out, row.want) {
			t.Errorf("%v: no %q in\n%s", row.args, row.want, out)
		}
	}
}

// TestCertificateReload checks that SIGHUP makes a server reload its certificates for new
// connections, and that it keeps the previous ones if the new files are invalid. The client reloads
// its files automatically, and can still reconnect after they are removed.
func TestCertificateReload(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	p.cert("server", "--host", "127.0.0.1")
	p.cert("client", "alice")
	srv := process.StartServer(t, p.serverFlags("--tls-client-auth", "require")...)
	files := client.TLSFiles{CA: p.file("ca.crt"), Cert: p.file("alice.crt"), Key: p.file("alice.key")}
	c := process.NewClient(t, []string{srv.Address}, client.WithTLSFiles(files), client.WithCallTimeout(time.Hour))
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
	srv.Kill()
	srv.Start()
	if lock, err = c.Acquire(ctx, "a", client.TTL(time.Hour)); err != nil { // the in-memory server lost the lock
		t.Fatal(err)
	}
	rename(".gone", "")
	hangUp := func(want string) {
		t.Helper()
		srv.Signal(syscall.SIGHUP)
		process.WaitFor(t, ctx, func() bool { return strings.Contains(srv.Logs(), want) })
		if err := lock.SetValue(ctx, "kept"); err != nil {
			t.Errorf("the lock was lost: %v", err)
		}
		srv.Must(append([]string{"lock", "get", "a"}, p.clientFlags("alice")...)...)
	}
	p.cert("init", "--rotate")
	p.cert("server", "--renew")
	p.cert("client", "alice", "--renew")
	hangUp(`files reloaded {"what": "certificates for clients"`)
	if err := os.WriteFile(p.file("server.crt"), []byte("nothing"), 0o600); err != nil {
		t.Fatal(err)
	}
	hangUp(`still using the previous files {"what": "certificates for clients"`)

	without := process.StartServer(t, "--in-memory")
	without.Signal(syscall.SIGHUP)
	without.Must("lock", "acquire", "a")
}

// TestOperatorAddsUnauthorizedNode checks that a node that may not join logs the command to add
// it. The node must retry only rarely, because every attempt adds a denial to the audit log.
func TestOperatorAddsUnauthorizedNode(t *testing.T) {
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
	out, err := exec.CommandContext(ctx, process.Binary, "token", "new", "op", "--tokens", filepath.Join(dir, "tokens")).Output()
	if err != nil {
		t.Fatal(err)
	}
	token := file("op.token", string(out))
	audit := filepath.Join(dir, "audit")
	s := process.StartServer(t, "--data-dir", filepath.Join(dir, "1"), "--node-id", "n1", "--peer-address", process.FreeAddress(t), "--tokens", filepath.Join(dir, "tokens"),
		"--policy", file("policy", "bindings: [{role: operator, principals: [\"token:op\"]}]\n"), "--audit-log", audit)
	peer := process.FreeAddress(t)
	joins := process.NewServer(t, "--data-dir", filepath.Join(dir, "2"), "--node-id", "n2", "--peer-address", peer, "--join", s.Address)
	began := time.Now()
	joins.Spawn()
	process.WaitFor(t, ctx, func() bool { return strings.Contains(joins.Logs(), "distlock cluster add n2 "+peer) })
	for command, want := range map[string]int{"members": 0, "status": 1} {
		if out, code := joins.Try("cluster", command); code != want || !strings.Contains(out, "n2 has not joined or formed a cluster yet") {
			t.Errorf("cluster %s on the joining server exited with %d, want %d and an explanation:\n%s", command, code, want, out)
		}
	}
	process.WaitFor(t, ctx, func() bool {
		out, code := s.Try("cluster", "add", "n2", peer, "--token-file", token)
		return code == 0 || strings.Contains(out, "n2 is")
	})
	process.WaitFor(t, ctx, func() bool { return strings.Contains(joins.Logs(), "joined as a voter") })
	s.Stop(syscall.SIGTERM)
	text, err := os.ReadFile(audit)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), `"outcome":"denied"`); n < 1 || n > 1+int(time.Since(began)/time.Minute) {
		t.Errorf("%d denials in the audit log:\n%s", n, text)
	}
}
