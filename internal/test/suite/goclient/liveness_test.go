package goclient

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestUnaryCallsLeaveSilentServer checks that unary calls fail over from a stopped server whose
// kernel still accepts connections.
func TestUnaryCallsLeaveSilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		silent, err := memnet.Listen("tcp", "127.0.0.1:0") // never accepts a connection
		if err != nil {
			t.Fatal(err)
		}
		defer silent.Close()
		c, err := newClient([]string{silent.Addr().String(), s.Endpoint}, client.WithUnary())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		elapsed.AtMost(t, 1300*time.Millisecond, "Acquire", func() { acquire(t, c, "a") })
	})
}
