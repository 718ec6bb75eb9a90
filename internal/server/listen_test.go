package server_test

import (
	"errors"
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/replica"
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

// slowStart makes a server take two seconds to open its log, and calls meanwhile at the end of them.
// The server is a cluster's only member if peerAddress is set.
func slowStart(t *testing.T, address, peerAddress string, meanwhile func()) func(*server.Config) {
	return func(c *server.Config) {
		rig.Durable(t.TempDir())(c)
		_, port, _ := net.SplitHostPort(address)
		c.Port, _ = strconv.Atoi(port)
		c.Clock = clockwork.NewRealClock()
		if peerAddress != "" {
			c.NodeID, c.PeerAddress, c.InitialCluster = "n1", peerAddress, map[string]string{"n1": peerAddress}
		}
		c.AdjustReplica(func(*replica.Config) {
			time.Sleep(2 * time.Second)
			meanwhile()
		})
	}
}

// TestSlowStartRefusesClientsOfMembers checks that a member sends clients to the other members while it opens
// its log, and that a single server lets them wait.
func TestSlowStartRefusesClientsOfMembers(t *testing.T) {
	for _, peerAddress := range []string{"", memnet.Address()} {
		synctest.Test(t, func(t *testing.T) {
			address := memnet.Address()
			r := rig.Start(t, slowStart(t, address, peerAddress, func() {
				conn, err := memnet.Dial(t.Context(), address)
				if err == nil {
					conn.Close()
				}
				if errors.Is(err, syscall.ECONNREFUSED) != (peerAddress != "") {
					t.Errorf("with peer address %q, a connection during the start ended with %v", peerAddress, err)
				}
			}))
			if got := r.Addr().String(); got != address {
				t.Errorf("the server listens on %s, want %s", got, address)
			}
			r.AwaitNewestLevel().Acquire("a", time.Minute)
		})
	}
}

func TestPortTakenDuringSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address, cfg := memnet.Address(), rig.InMemory()
		slowStart(t, address, memnet.Address(), func() {
			other, err := memnet.Listen("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { other.Close() })
		})(&cfg)
		if _, err := server.New(cfg); err == nil || !strings.HasSuffix(err.Error(), "choose a different port with --port") {
			t.Errorf("New = %v, want only the advice to choose another port", err)
		}
	})
}
