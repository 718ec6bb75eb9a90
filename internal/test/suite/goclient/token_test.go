package goclient

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestPlaintextTokenStaysLocal checks that without TLS, the client sends its token only to a
// server on the same machine.
func TestPlaintextTokenStaysLocal(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("dlk_secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, option := range []client.Option{client.WithTokenFile(token), client.WithBearerToken("dlk_secret\n")} {
		checkTokenStaysLocal(t, option)
	}
}

func checkTokenStaysLocal(t *testing.T, token client.Option) {
	for address, want := range map[string]string{"127.0.0.1:7": "sent: Bearer dlk_secret", "192.0.2.1:7": "refusing to send the token"} {
		synctest.Test(t, func(t *testing.T) {
			listener, err := memnet.Listen("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
				return status.Error(codes.InvalidArgument, "sent: "+strings.Join(metadata.ValueFromIncomingContext(call.Context(), "authorization"), " "))
			}))
			go server.Serve(listener)
			defer server.Stop()
			c, err := client.New([]string{address}, token, client.WithDialOptions(grpc.WithContextDialer(memnet.Dial)))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Get(context.Background(), "a"); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", address, err, want)
			}
		})
	}
}
