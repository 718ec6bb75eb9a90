//go:build full && linux

package e2e

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestClientIgnoresWebProxy checks that the client and the raw streams of bench ignore HTTPS_PROXY. That variable is meant for
// web traffic, and plaintext lock requests must not be sent to a proxy.
func TestClientIgnoresWebProxy(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	checkIgnoresProxy(t, s, "lock", "ls")
	checkIgnoresProxy(t, s, "bench", "keepalive", "--no-echo", "--leases", "1", "--connections", "1", "--every", "10ms", "--duration", "50ms")
}

func checkIgnoresProxy(t *testing.T, s *process.Server, args ...string) {
	t.Helper()
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		if conn, err := proxy.Accept(); err == nil {
			t.Errorf("%s connected to the proxy", args[0])
			conn.Close()
			stop()
		}
	}()
	_, port, _ := strings.Cut(s.Address, ":")
	endpoint := "LOCALHOST:" + port // uppercase, because Go never proxies "localhost" or loopback addresses
	cmd := s.Command(ctx, append(args, "--timeout", "1h", "--endpoints", endpoint)...)
	url := "http://" + proxy.Addr().String()
	cmd.Env = append(cmd.Env, "HTTPS_PROXY="+url, "https_proxy="+url, "HTTP_PROXY="+url, "NO_PROXY=", "no_proxy=")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	proxy.Close()
	<-asked
}
