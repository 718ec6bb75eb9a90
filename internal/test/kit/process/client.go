//go:build linux

package process

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/client"
)

// Dial opens a plain gRPC connection to a server, as grpcurl would.
func (s *Server) Dial() *grpc.ClientConn {
	s.T.Helper()
	conn, err := grpc.NewClient("passthrough:///"+s.Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { conn.Close() })
	return conn
}

// Connect returns a connection that reconnects quickly. By default gRPC backs off for up to two
// minutes.
func Connect(t testing.TB, address string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond},
			MinConnectTimeout: 2 * time.Second,
		}))
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// Client returns a client that does not time out on a slow server.
func (s *Server) Client() *client.Client {
	s.T.Helper()
	return UntimedClient(s.T, s.Address)
}

func UntimedClient(t testing.TB, endpoints ...string) *client.Client {
	t.Helper()
	return NewClient(t, endpoints, client.WithCallTimeout(time.Hour))
}

// NewClient returns a client that is closed when the test ends.
func NewClient(t testing.TB, endpoints []string, options ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New(endpoints, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// HTTPCall sends a GET request, or a POST request if body is not empty.
func HTTPCall(ctx context.Context, address, path, body string) (code int, response string) {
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
