package demo

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
)

// cluster holds the members and their clients.
type cluster struct {
	cfg       Config
	dir       string
	members   map[string]*member // by node ID
	endpoints []string
	clients   []*client.Client
}

// start starts three members on free ports. The caller must call close even if it fails.
func (c *cluster) start() error {
	expectationsFile := filepath.Join(c.dir, "expectations.yaml")
	if err := os.WriteFile(expectationsFile, []byte(expectations), 0o600); err != nil {
		return err
	}
	c.members = make(map[string]*member)
	peers := make(map[string]string)
	for _, id := range []string{"n1", "n2", "n3"} {
		m := &member{network: c.cfg, reserved: make(map[string]net.Listener)}
		c.members[id] = m
		var addresses [3]*net.TCPAddr
		for i := range addresses {
			l, err := m.listenOnFreePort()
			if err != nil {
				return err
			}
			m.reserved[l.Addr().String()] = l
			addresses[i] = l.Addr().(*net.TCPAddr)
		}
		clients, peer, web := addresses[0], addresses[1], addresses[2]
		m.cfg = server.Config{
			NodeID: id, DataDir: filepath.Join(c.dir, id), InitialCluster: peers, Version: c.cfg.Version,
			Address: clients.IP.String(), Port: clients.Port, PeerAddress: peer.String(), HTTPAddress: web.String(),
			HistoryAge: 24 * time.Hour, HistoryBytes: 16 << 20, Expectations: expectationsFile,
			Listen: m.listen, Dial: m.dial,
		}
		peers[id] = peer.String()
		c.endpoints = append(c.endpoints, clients.String())
	}
	for _, m := range c.members {
		if err := m.start(); err != nil {
			return err
		}
	}
	return nil
}

// connect returns a new client, which is closed with the cluster.
func (c *cluster) connect(owner string) (*client.Client, error) {
	dial := func(ctx context.Context, address string) (net.Conn, error) { return c.cfg.Dial(ctx, "tcp", address) }
	locks, err := client.New(c.endpoints, client.WithOwner(owner), client.WithDialOptions(grpc.WithContextDialer(dial)))
	if err != nil {
		return nil, fmt.Errorf("cannot create a client for %s: %w", owner, err)
	}
	c.clients = append(c.clients, locks)
	return locks, nil
}

// close stops the clients and the members. The data is about to be deleted, so errors do not matter.
func (c *cluster) close() {
	var closing sync.WaitGroup
	for _, locks := range c.clients {
		closing.Go(func() { locks.Close() })
	}
	closing.Wait()
	for _, m := range c.members {
		m.crash()
	}
	for _, m := range c.members {
		m.running.Wait()
	}
}

// member is a server that can crash. It records every socket that the server opens.
type member struct {
	cfg      server.Config
	network  Config
	reserved map[string]net.Listener // opened before the first start, by address
	stop     context.CancelFunc      // nil before the first start
	running  sync.WaitGroup

	mu      sync.Mutex
	crashed bool
	sockets []io.Closer
}

// start starts the server, or restarts it after a crash.
func (m *member) start() error {
	m.running.Wait()
	m.mu.Lock()
	m.crashed = false
	m.mu.Unlock()
	s, err := server.New(m.cfg)
	if err != nil {
		return err
	}
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.running.Go(func() { s.Run(ctx) }) // a crash makes it fail
	return nil
}

// crash closes all of the member's sockets before it stops the server. To the other members and to
// clients, that is the same as kill -9: the member cannot transfer leadership or answer a call.
func (m *member) crash() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, socket := range m.sockets {
		socket.Close()
	}
	m.crashed, m.sockets = true, nil
	if m.stop != nil {
		m.stop()
	}
}

// track records a new socket, or closes it if the member has crashed.
func (m *member) track(socket io.Closer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.crashed {
		socket.Close()
		return
	}
	m.sockets = append(m.sockets, socket)
}

// listenOnFreePort picks a port below the ephemeral range, so that the system does not give it to
// another program while the member is down.
func (m *member) listenOnFreePort() (l net.Listener, err error) {
	const firstPort, portCount, attempts = 10000, 10000, 20
	for range attempts {
		l, err = m.network.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", firstPort+rand.IntN(portCount)))
		if err == nil {
			m.track(l)
			return trackingListener{l, m}, nil
		}
	}
	return nil, err
}

func (m *member) listen(network, address string) (net.Listener, error) {
	if l := m.reserved[address]; l != nil {
		delete(m.reserved, address)
		return l, nil
	}
	l, err := m.network.Listen(network, address)
	if err != nil {
		return nil, err
	}
	m.track(l)
	return trackingListener{l, m}, nil
}

func (m *member) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := m.network.Dial(ctx, network, address)
	if err == nil {
		m.track(conn)
	}
	return conn, err
}

// trackingListener records the connections that a member accepts.
type trackingListener struct {
	net.Listener
	member *member
}

// Accept implements net.Listener.
func (l trackingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.member.track(conn)
	}
	return conn, err
}
