package replica

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// staleDial is what happens when a stale name is dialed.
type staleDial func(context.Context) (net.Conn, error)

func hangingDial(ctx context.Context) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func notFoundDial(context.Context) (net.Conn, error) {
	return nil, &net.DNSError{Err: "no such host", IsNotFound: true}
}

// namedCluster is a cluster whose peer addresses are NAME.test:PORT, and whose certificates name
// only those hosts. A name that has become stale stays so.
type namedCluster struct {
	*cluster
	stale   sync.Map // staleDial by node name
	ips     sync.Map // the current IP address by Config.PeerListen
	sources sync.Map // the source address by in-memory address
	starts  atomic.Int32
}

func namedAddress(id string) string {
	return strings.Replace(memnet.Address(), "127.0.0.1", id+".test", 1)
}

func newNamedCluster(t *testing.T) *namedCluster {
	c, issue := &namedCluster{}, newCA(t)
	c.cluster = &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node), alter: func(cfg *Config) {
		own := issue("", cfg.NodeID+".test")
		cfg.PeerTLS = func() *tls.Config { return own }
		c.attach(cfg)
	}}
	members := map[string]string{"n1": namedAddress("n1"), "n2": namedAddress("n2"), "n3": namedAddress("n3")}
	for id, address := range members {
		c.start(Config{NodeID: id, PeerAddress: address, InitialCluster: members})
	}
	c.waitConverged(c.leader())

	return c
}

// attach gives one start of a node a new IP address. Dials to its earlier ones hang.
func (c *namedCluster) attach(cfg *Config) {
	ip := net.IPv4(192, 0, 2, byte(c.starts.Add(1)))
	cfg.PeerListen = strings.TrimPrefix(cfg.PeerAddress, cfg.NodeID+".test")
	c.ips.Store(cfg.PeerListen, ip.String())
	cfg.Listen = func(network, address string) (net.Listener, error) {
		l, err := memnet.Listen(network, address)
		return sourceListener{l, &c.sources}, err
	}
	cfg.Dial = func(ctx context.Context, _, address string) (net.Conn, error) {
		conn, err := c.dial(ctx, address)
		if err == nil {
			c.sources.Store(conn.LocalAddr().String(), &net.TCPAddr{IP: ip})
		}
		return conn, err
	}
}

func (c *namedCluster) dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	id, named := strings.CutSuffix(host, ".test")
	if dial, ok := c.stale.Load(id); ok {
		return dial.(staleDial)(ctx)
	}
	if ip, _ := c.ips.Load(":" + port); !named && ip != host {
		return hangingDial(ctx)
	}
	return memnet.Dial(ctx, ":"+port)
}

// sourceListener reports the dialer's IP address as the source of each connection.
type sourceListener struct {
	net.Listener
	sources *sync.Map
}

func (l sourceListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return sourceConn{conn, l.sources}, err
}

type sourceConn struct {
	net.Conn
	sources *sync.Map
}

func (c sourceConn) RemoteAddr() net.Addr {
	if source, ok := c.sources.Load(c.Conn.RemoteAddr().String()); ok {
		return source.(net.Addr)
	}
	return c.Conn.RemoteAddr()
}

// restart restarts a node, whose name is stale from then on.
func (c *namedCluster) restart(id string, dial staleDial) *node {
	cfg := c.stop(c.nodes[id])
	c.stale.Store(id, dial)
	time.Sleep(time.Second)
	return c.start(cfg)
}

func TestReturningMemberIsReachedDespiteStaleName(t *testing.T) {
	for name, dialFor := range map[string]func(other *node) staleDial{
		"dial hangs":     func(*node) staleDial { return hangingDial },
		"name not found": func(*node) staleDial { return notFoundDial },
		"another member has the old address": func(other *node) staleDial {
			return func(ctx context.Context) (net.Conn, error) { return memnet.Dial(ctx, other.cfg.PeerListen) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newNamedCluster(t)
				l := c.leader()
				followers := c.others(l)
				for i, id := range followers {
					c.restart(id, dialFor(l))
					elapsed.AtMost(t, time.Second, "catching up", func() {
						acquire(t, l.Replica, i)
						c.waitConverged(l)
					})
				}
				// Neither follower can resolve the other, and they must elect a leader.
				time.Sleep(2 * time.Second)
				c.stop(l)
				elapsed.AtMost(t, 3*time.Second, "the election", func() { c.leader() })
			})
		})
	}
}

func TestJoiningNodeIsAddedDespiteStaleName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newNamedCluster(t)
		l := c.leader()
		id := c.others(l)[0]
		address := c.stop(c.nodes[id]).PeerAddress
		c.stale.Store(id, staleDial(hangingDial))
		replacement := c.start(Config{NodeID: id, PeerAddress: address, Join: true})
		members, _, _ := l.Members(t.Context())
		replacement.Announce(members)
		if err := l.RemoveMember(id); err != nil {
			t.Fatal(err)
		}
		elapsed.AtMost(t, 2*time.Second, "adding the node", func() {
			if _, err := l.AddMember(id, address, ""); err != nil {
				t.Fatal(err)
			}
			c.waitConverged(l)
		})
		if s, _ := peer.Find(l.configuration().Servers, id); peer.EndpointOf(s) != replacement.endpoint() {
			t.Errorf("added %v, want %v", s, replacement.endpoint())
		}
	})
}
