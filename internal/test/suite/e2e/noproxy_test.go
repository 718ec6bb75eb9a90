//go:build full && linux

package e2e

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestClientIgnoresWebProxy checks that the client ignores HTTPS_PROXY. That variable is meant for
// web traffic, and plaintext lock requests must not be sent to a proxy.
func TestClientIgnoresWebProxy(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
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
			t.Error("the client connected to the proxy")
			conn.Close()
			stop()
		}
	}()
	_, port, _ := strings.Cut(s.Address, ":")
	cmd := s.Command(ctx, "lock", "ls", "--timeout", "1h", "--endpoints", "LOCALHOST:"+port) // uppercase, because Go never proxies "localhost" or loopback addresses
	url := "http://" + proxy.Addr().String()
	cmd.Env = append(cmd.Env, "HTTPS_PROXY="+url, "https_proxy="+url, "HTTP_PROXY="+url, "NO_PROXY=", "no_proxy=")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	proxy.Close()
	<-asked
}
