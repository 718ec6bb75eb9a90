//go:build full && linux

package faults

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
)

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
	at := process.FreeAddress(t)
	srv := process.StartServer(t, "--data-dir", t.TempDir(), "--http-address", at)
	ctx, health := t.Context(), healthpb.NewHealthClient(srv.Dial())
	until := func(code int, want string, serving healthpb.HealthCheckResponse_ServingStatus) {
		t.Helper()
		process.WaitFor(t, ctx, func() bool {
			got, response := process.HTTPCall(ctx, at, "/readyz", "")
			checked, _ := health.Check(ctx, &healthpb.HealthCheckRequest{})
			return got == code && strings.Contains(response, want) && checked.GetStatus() == serving
		})
	}
	until(http.StatusOK, "ready", healthpb.HealthCheckResponse_SERVING)
	hang := exec.CommandContext(ctx, "strace", "-f", "-qq", "-o", "/dev/null", "-p", fmt.Sprint(srv.Cmd.Process.Pid),
		"-e", "trace=fsync,fdatasync,pwrite64", "-e", "inject=fsync,fdatasync,pwrite64:delay_enter=3600000000")
	if err := hang.Start(); err != nil {
		t.Fatal(err)
	}
	until(http.StatusServiceUnavailable, "not ready: the disk is stalled: a write has taken ", healthpb.HealthCheckResponse_NOT_SERVING)
	if code, response := process.HTTPCall(ctx, at, "/livez", ""); code != http.StatusOK {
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
	at := process.FreeAddress(t)
	srv := process.StartServer(t, "--in-memory", "--http-address", at)
	ctx, victim := t.Context(), srv.Client()
	createLargeListing(t, ctx, victim)
	before, peak := srv.Memory(), samplePeakMemory(srv)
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
			code, response := process.HTTPCall(ctx, at, path, "")
			for path == "/readyz" && strings.Contains(response, "no leader is reachable") { // the readiness probe times out after one second
				code, response = process.HTTPCall(ctx, at, path, "")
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
