package server_test

import (
	"net"
	"strconv"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// TestLocalhostListensOnBothLoopbacks checks that every port is reachable over both IPv4 and IPv6.
// If another program is using the second address, the server uses only the first.
func TestLocalhostListensOnBothLoopbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const v4, v6 = "127.0.0.1", "::1"
		_, taken, _ := net.SplitHostPort(memnet.Address())
		other, err := memnet.Listen("tcp", net.JoinHostPort(v6, taken))
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close()
		for what, try := range map[string]struct {
			host, port string
			reached    map[string]bool
			warnings   int
		}{
			"localhost":            {"localhost", "0", map[string]bool{v4: true, v6: true}, 0},
			"IPv4":                 {v4, "0", map[string]bool{v4: true, v6: false}, 0},
			"IPv6":                 {v6, "0", map[string]bool{v4: false, v6: true}, 0},
			"localhost, half free": {"localhost", taken, map[string]bool{v4: true}, 1},
		} {
			core, logs := observer.New(zap.WarnLevel)
			r := rig.Start(t, func(c *server.Config) {
				c.Logger = zap.New(core)
				c.Address, c.HTTPAddress, c.MetricsAddress = try.host, net.JoinHostPort(try.host, "0"), net.JoinHostPort(try.host, "0")
				c.Port, _ = strconv.Atoi(try.port)
			})
			for port, at := range map[string]net.Addr{"gRPC": r.Addr(), "HTTP": r.HTTPAddr(), "metrics": r.MetricsAddr()} {
				_, number, _ := net.SplitHostPort(at.String())
				for ip, want := range try.reached {
					conn, err := memnet.Dial(t.Context(), net.JoinHostPort(ip, number))
					if err == nil {
						if _, err = conn.Write([]byte("GET /livez HTTP/1.0\r\n\r\n")); err == nil {
							_, err = conn.Read(make([]byte, 1))
						}
						conn.Close()
					}
					if (err == nil) != want {
						t.Errorf("%s: %s by %s: %v", what, port, ip, err)
					}
				}
			}
			if n := logs.FilterMessageSnippet("another program").Len(); n != try.warnings {
				t.Errorf("%s: %v", what, logs.All())
			}
			if err := r.Stop(); err != nil {
				t.Error(err)
			}
		}
	})
}
