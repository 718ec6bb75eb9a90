package console

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// nginxSite surrounds the manual's location block. Its arguments are the address, the directory
// with the site's certificate, and the block.
const nginxSite = `daemon off; user root root; pid pid; events {}
http {
  access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {
    listen %[1]s ssl; ssl_certificate %[2]s/server.crt; ssl_certificate_key %[2]s/server.key;
    %[3]s
  }
}`

// proxyHost runs a server and nginx in private namespaces, where the manual's host name, port and
// path exist. nginx inherits its listener from outside, as descriptor 3. The arguments are the server's command.
const proxyHost = `ip link set lo up
mount --bind hosts /etc/hosts
mount --bind . /etc/nginx
"$@" --data-dir data --http-address 127.0.0.1:50080 3>&- &
NGINX='3;' exec nginx -p "$PWD" -c nginx.conf -e stderr`

// TestManualsProxy runs the nginx configuration of docs/console.md, and the variant that it describes for a server without TLS.
func TestManualsProxy(t *testing.T) {
	manual, err := os.ReadFile("../../../../docs/console.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(manual), "```nginx\n")
	if !found {
		t.Fatal("docs/console.md has no nginx block")
	}
	location, _, _ := strings.Cut(rest, "```")
	pki := newPKI(t, "lock1.example.com")
	t.Run("TLS", func(t *testing.T) {
		visitThroughNginx(t, location, pki, "--tls-cert", filepath.Join(pki, "server.crt"), "--tls-key", filepath.Join(pki, "server.key"))
	})
	t.Run("plain", func(t *testing.T) {
		plain := regexp.MustCompile(`.*proxy_ssl.*\n`).ReplaceAllString(strings.Replace(location, "https://", "http://", 1), "")
		visitThroughNginx(t, plain, pki, "--http-host", "ops.example")
	})
}

func visitThroughNginx(t *testing.T, location, serverPKI string, serverFlags ...string) {
	dir, sitePKI, address := t.TempDir(), newPKI(t, "ops.example"), ports.Address(t)
	mustRun(t, dir, "nginx", "-v")
	mustRun(t, dir, "unshare", "--map-root-user", "--net", "ip", "link", "set", "lo", "up")
	mustRun(t, dir, "cp", filepath.Join(serverPKI, "ca.crt"), "distlock-ca.crt")
	writeFile(t, filepath.Join(dir, "hosts"), "127.0.0.1 localhost lock1.example.com\n")
	writeFile(t, filepath.Join(dir, "nginx.conf"), fmt.Sprintf(nginxSite, address, sitePKI, location))

	args := []string{"--map-root-user", "--mount", "--net", "--pid", "--kill-child", "sh", "-ec", proxyHost, "sh", binary, "serve"}
	host := exec.Command("unshare", append(args, serverFlags...)...)
	log, listener := &bytes.Buffer{}, listenerFile(t, address)
	host.Dir, host.Stderr, host.ExtraFiles = dir, log, []*os.File{listener}
	if err := host.Start(); err != nil {
		t.Fatal(err)
	}
	listener.Close()
	t.Cleanup(func() {
		host.Process.Kill()
		host.Wait()
		if t.Failed() {
			t.Logf("nginx and the server: %.4000s", log)
		}
	})
	awaitReady(t, "https://"+address+"/locks/")
	_, port, _ := net.SplitHostPort(address)
	visitInFirefox(t, profileTrusting(t, sitePKI), "https://ops.example:"+port+"/locks/", "anonymous")
}

// listenerFile returns a listening socket for a child process.
func listenerFile(t *testing.T, address string) *os.File {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	file, err := l.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	return file
}
