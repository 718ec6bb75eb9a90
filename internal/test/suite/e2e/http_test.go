//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

// httpCall sends a GET request, or a POST request if body is not empty.
func httpCall(ctx context.Context, address, path, body string) (code int, response string) {
	verb := http.MethodGet
	if body != "" {
		verb = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, verb, "http://"+address+path, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

// TestReadinessWithStalledDisk checks that an idle server reports a stalled disk over both HTTP and
// gRPC, and becomes ready again when the disk recovers.
func TestReadinessWithStalledDisk(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("strace"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal(err)
		}
		t.Skip("this test needs strace")
	}
	at := freeAddress(t)
	srv := startServer(t, "--data-dir", t.TempDir(), "--http-address", at)
	ctx, health := t.Context(), healthpb.NewHealthClient(srv.dial())
	until := func(code int, want string, serving healthpb.HealthCheckResponse_ServingStatus) {
		t.Helper()
		waitFor(t, ctx, func() bool {
			got, response := httpCall(ctx, at, "/readyz", "")
			checked, _ := health.Check(ctx, &healthpb.HealthCheckRequest{})
			return got == code && strings.Contains(response, want) && checked.GetStatus() == serving
		})
	}
	until(http.StatusOK, "ready", healthpb.HealthCheckResponse_SERVING)
	hang := exec.CommandContext(ctx, "strace", "-f", "-qq", "-o", "/dev/null", "-p", fmt.Sprint(srv.cmd.Process.Pid),
		"-e", "trace=fsync,fdatasync,pwrite64", "-e", "inject=fsync,fdatasync,pwrite64:delay_enter=3600000000")
	if err := hang.Start(); err != nil {
		t.Fatal(err)
	}
	until(http.StatusServiceUnavailable, "not ready: the disk is stalled: a write has taken ", healthpb.HealthCheckResponse_NOT_SERVING)
	if code, response := httpCall(ctx, at, "/livez", ""); code != http.StatusOK {
		t.Errorf("/livez: %d %s", code, response)
	}
	hang.Process.Signal(os.Interrupt)
	hang.Wait()
	until(http.StatusOK, "ready", healthpb.HealthCheckResponse_SERVING)
}

// TestAttackHTTP checks that HTTP connections that send nothing, stall in mid-request or never
// read a large listing do not block other HTTP or gRPC clients.
func TestAttackHTTP(t *testing.T) {
	t.Parallel()
	at := freeAddress(t)
	srv := startServer(t, "--in-memory", "--http-address", at)
	ctx, victim := t.Context(), srv.client()
	createLargeListing(t, ctx, victim)
	before, peak := srv.memory(), srv.samplePeakMemory()
	half := "POST /v1/leases/keep-alive HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 1000000\r\n\r\n" + strings.Repeat(" ", 900_000)
	conns := 90
	if explore.Long() {
		conns = 2700
	}
	for i := range conns {
		conn, err := net.Dial("tcp", at)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		switch i % 3 {
		case 0:
			conn.(*net.TCPConn).SetReadBuffer(4 << 10)
			fmt.Fprint(conn, strings.Repeat("GET /v1/locks/list?pageSize=1000 HTTP/1.1\r\nHost: localhost\r\n\r\n", 8))
		case 1:
			go fmt.Fprint(conn, half) // blocks until the server reads it or the test ends
		}
	}
	for range 5 {
		if lock, err := victim.Acquire(ctx, "quiet"); err != nil {
			t.Errorf("legitimate gRPC client: %v", err)
		} else if err := lock.Release(ctx); err != nil {
			t.Error(err)
		}
		for _, path := range []string{"/v1/locks/list?prefix=listed/1&pageSize=10", "/readyz"} {
			code, response := httpCall(ctx, at, path, "")
			for path == "/readyz" && strings.Contains(response, "no leader is reachable") { // the readiness probe times out after one second
				code, response = httpCall(ctx, at, path, "")
			}
			if code != 200 {
				t.Errorf("legitimate HTTP client: %s: %d %.200s", path, code, response)
			}
		}
	}
	if most := peak(); most > before+600<<20 {
		t.Errorf("the server used %d MiB, up from %d", most>>20, before>>20)
	}
}

// docsScript returns with_lock.sh from docs/recipes.md, changed to renew every two seconds.
func docsScript(t *testing.T) string {
	t.Helper()
	docs, err := os.ReadFile("../../../../docs/recipes.md")
	if err != nil {
		t.Fatal(err)
	}
	_, script, _ := strings.Cut(string(docs), "```sh with_lock.sh\n")
	script, _, _ = strings.Cut(script, "```")
	const renewalWait = "while sleep 10 "
	if !strings.Contains(script, renewalWait) {
		t.Fatalf("the script in docs/recipes.md has no %q:\n%s", renewalWait, script)
	}
	return strings.Replace(script, renewalWait, "while sleep 2 ", 1)
}

// TestDocsScriptDetectsAnotherCluster checks that when a different cluster responds, the script
// stops its command and does not renew that cluster's lease with the same ID.
func TestDocsScriptDetectsAnotherCluster(t *testing.T) {
	t.Parallel()
	at, there := freeAddress(t), t.TempDir()
	srv := startServer(t, "--http-address", at, "--data-dir", there)
	if out := srv.must("lock", "acquire", "a", "--ttl", "1h"); !strings.Contains(out, "token 1, lease 1") {
		t.Fatal(out)
	}
	srv.kill()
	srv.args = []string{"--http-address", at, "--data-dir", t.TempDir()}
	srv.start()
	started := t.TempDir() + "/started"
	cmd := exec.CommandContext(t.Context(), "sh", "-c", docsScript(t), "with_lock.sh", "a", "sh", "-c", "echo $$ >"+started+"; exec sleep 1000")
	cmd.Env = append(os.Environ(), "DISTLOCK_URL=http://"+at)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	child := readPID(t, started)
	srv.kill()
	srv.args = []string{"--http-address", at, "--data-dir", there}
	srv.start()
	cmd.Wait()
	if alive(child) {
		t.Error("the script exited before its command")
	}
	if out := srv.must("lock", "get", "a"); !strings.Contains(out, "held") {
		t.Errorf("the lock in the other cluster: %s", out)
	}
}
