package goclient

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

func TestExplainReportsAnOldServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		old := grpc.NewServer()
		go old.Serve(listener)
		defer old.Stop()
		c, err := client.New([]string{listener.Addr().String()}, client.WithDialOptions(grpc.WithContextDialer(memnet.Dial)))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, err = c.Explain(t.Context(), "a")
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != codes.Unimplemented || !strings.Contains(e.Message, "upgrade it") {
			t.Errorf("Explain = %v, want Unimplemented with advice to upgrade", err)
		}
	})
}
