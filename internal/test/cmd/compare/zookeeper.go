package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

// zooKeeper is the ZooKeeper on a Java class path, driven by zk.Lock.
type zooKeeper struct{ classPath string }

func (z zooKeeper) check() (string, string, error) {
	if err := require("java", "install a Java runtime for ZooKeeper"); err != nil {
		return "", "", err
	}
	found := version("java", "-cp", z.classPath, "org.apache.zookeeper.version.VersionInfoMain")
	if found == "" {
		return "", "", fmt.Errorf("no ZooKeeper in %s; install libzookeeper-java, or pass -zookeeper 'DIR/lib/*'", z.classPath)
	}
	return "ZooKeeper", found, nil
}

// command uses the timing of zoo_sample.cfg and the heap size of zkServer.sh. It lifts the limit of 60
// connections per host, because all clients are on one.
func (z zooKeeper) command(self member, all []member) ([]string, error) {
	config := fmt.Sprintf("tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n"+
		"dataDir=%s\nclientPortAddress=127.0.0.1\nclientPort=%d\n", self.dir, self.clientPort)
	if len(all) > 1 {
		for _, m := range all {
			config += fmt.Sprintf("server.%d=%s:%d\n", m.id, loopback(m.peerPort), m.electionPort)
		}
	}
	file := filepath.Join(self.dir, "zoo.cfg")
	err := errors.Join(
		os.MkdirAll(self.dir, 0o755),
		os.WriteFile(filepath.Join(self.dir, "myid"), fmt.Append(nil, self.id), 0o644),
		os.WriteFile(file, []byte(config), 0o644))
	return []string{"java", "-Xmx1000m", "-cp", z.classPath, "org.apache.zookeeper.server.quorum.QuorumPeerMain", file}, err
}

// stat returns one value from the srvr command, which reports them only once the member has caught up.
func (zooKeeper) stat(ctx context.Context, address, key string) (string, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, "srvr"); err != nil {
		return "", err
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		return "", err
	}
	_, rest, serving := strings.Cut(string(response), key+": ")
	if !serving {
		return "", fmt.Errorf("not serving: %q", response)
	}
	value, _, _ := strings.Cut(rest, "\n")
	return value, nil
}

func (z zooKeeper) isLeader(ctx context.Context, address string) (bool, error) {
	mode, err := z.stat(ctx, address, "Mode")
	return mode == "leader" || mode == "standalone", err
}

// term returns the epoch, which is the upper half of a transaction ID.
func (z zooKeeper) term(ctx context.Context, address string) (uint64, error) {
	text, err := z.stat(ctx, address, "Zxid")
	if err != nil {
		return 0, err
	}
	zxid, err := strconv.ParseUint(text, 0, 64)
	return zxid >> 32, err
}

func (zooKeeper) connect(ctx context.Context, addresses []string, ttl time.Duration) (session, error) {
	expired := make(chan struct{})
	expire := sync.OnceFunc(func() { close(expired) })
	onEvent := func(e zk.Event) {
		if e.State == zk.StateExpired {
			expire()
		}
	}
	conn, _, err := zk.Connect(addresses, ttl, zk.WithLogger(log.New(io.Discard, "", 0)), zk.WithEventCallback(onEvent),
		zk.WithDialer(limitHandshake(ttl/time.Duration(len(addresses)))))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, conn.Close) // its calls take no context
	// The first call waits for the session.
	if _, _, err := conn.Exists("/"); err != nil {
		conn.Close()
		return nil, err
	}
	return zooKeeperSession{conn, expired}, nil
}

// limitHandshake returns a dialer whose connections close unless the server responds in time, as in ZooKeeper's Java
// client. The Go client would wait for a frozen server for almost seven TTLs, and lose its session meanwhile.
func limitHandshake(limit time.Duration) zk.Dialer {
	return func(network, address string, timeout time.Duration) (net.Conn, error) {
		conn, err := net.DialTimeout(network, address, timeout)
		if err != nil {
			return nil, err
		}
		return handshakeConn{conn, time.AfterFunc(limit, func() { conn.Close() })}, nil
	}
}

// handshakeConn stops its timer when the first response arrives.
type handshakeConn struct {
	net.Conn
	timer *time.Timer
}

func (c handshakeConn) Read(p []byte) (int, error) {
	defer c.timer.Stop()
	return c.Conn.Read(p)
}

type zooKeeperSession struct {
	conn    *zk.Conn
	expired chan struct{}
}

func (s zooKeeperSession) acquire(_ context.Context, name string) (func() error, error) {
	lock := zk.NewLock(s.conn, "/"+name, zk.WorldACL(zk.PermAll))
	return lock.Unlock, lock.Lock()
}

func (s zooKeeperSession) lost() <-chan struct{} { return s.expired }

func (s zooKeeperSession) close(context.Context) { s.conn.Close() }
