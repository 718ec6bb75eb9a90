package replica

import (
	"crypto/tls"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestIdleConnectionsDoNotBlockMembers checks that idle connections to the peer port do not
// crowd out those that send a handshake.
func TestIdleConnectionsDoNotBlockMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 8
		c := newCluster(t, 3, func(cfg *Config) { cfg.MaxStrangers = most })
		l := c.leader()
		c.waitConverged(l)
		follower := c.nodes[c.others(l)[0]]
		cfg := c.stop(follower)
		var idle []net.Conn
		defer func() {
			for _, conn := range idle {
				conn.Close()
			}
		}()
		flood := func(address string) {
			for range 3 * most {
				conn, err := memnet.Dial(t.Context(), address)
				if err != nil {
					t.Fatal(err)
				}
				idle = append(idle, conn)
			}
		}
		flood(l.cfg.PeerAddress)
		elapsed.AtMost(t, 0, "a member's handshake", func() {
			if _, err := c.nodes[c.others(l)[0]].peers.Introduce(l.cfg.PeerAddress, peer.Hello{}); err != nil {
				t.Errorf("a member's handshake failed: %v", err)
			}
		})
		follower = c.start(cfg)
		flood(follower.cfg.PeerAddress)
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
	})
}

// TestPlaintextConnectionDuringStart checks that a connection without TLS is rejected while the
// node is starting, which involves a lookup in the stored member list.
func TestPlaintextConnectionDuringStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := newCA(t)("n1")
		list := map[string]string{"n1": memnet.Address(), "n2": memnet.Address()}
		var strangers sync.WaitGroup
		defer strangers.Wait()
		cfg := Config{Dir: t.TempDir(), NodeID: "n1", PeerAddress: list["n1"], InitialCluster: list, PeerTLS: func() *tls.Config { return own }}
		cfg.Listen = func(network, address string) (net.Listener, error) {
			l, err := memnet.Listen(network, address)
			strangers.Go(func() {
				for range 20 {
					conn, err := memnet.Dial(t.Context(), address)
					if err != nil { // the node has stopped
						return
					}
					io.WriteString(conn, "GET / HTTP/1.1\r\n\r\n")
					io.Copy(io.Discard, conn) // until the node closes the connection
					conn.Close()
				}
			})
			return l, err
		}
		for range 10 {
			r, err := tryOpen(cfg)
			if err != nil {
				t.Fatal(err)
			}
			if err := r.Close(); err != nil {
				t.Error(err)
			}
			cfg.InitialCluster, cfg.Store = nil, nil
		}
	})
}
