package peer

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// StreamLayer returns the connections for raft's transport. Its addresses come from Target.
func (n *Network) StreamLayer() raft.StreamLayer { return streamLayer{n.accepted[KindRaft], n} }

// Target returns the address to give raft's transport for a member. It includes the member's ID,
// which raft does not pass to its StreamLayer. This also makes raft pool connections per ID.
func Target(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "\n" + address
}

type streamLayer struct {
	net.Listener
	network *Network
}

// Addr implements raft.StreamLayer.
func (s streamLayer) Addr() net.Addr { return tcpAddress(s.network.cfg.Address) }

// Dial implements raft.StreamLayer.
func (s streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.network.ctx, timeout)
	defer cancel()
	id, address, _ := strings.Cut(string(target), "\n")
	to := Endpoint{raft.ServerID(id), address}
	conn, err := s.network.Dial(ctx, to, KindRaft)
	if _, removed := errors.AsType[*RemovedError](err); removed {
		s.network.cfg.Node.OnRemoved()
	}
	if err != nil {
		return nil, err
	}
	return s.network.track(&slowDiskConn{conn, s.network, to, timeout}, to.ID)
}

// MaxDiskWait limits how long a call waits for another member's disk.
const MaxDiskWait = time.Minute

// syncsPerCall is how many syncs a response may have to wait for: those of the messages ahead of it,
// and of storing a term, truncating the log and starting a new segment.
const syncsPerCall = 32

// slowDiskConn is an outgoing raft connection whose read deadline grows with the member's sync time.
// Raft's transport has one fixed timeout, and would discard every response from a slower disk.
type slowDiskConn struct {
	net.Conn
	network *Network
	to      Endpoint
	timeout time.Duration // raft's
}

// Read implements net.Conn.
func (c *slowDiskConn) Read(p []byte) (int, error) {
	const extension = time.Second
	for waited := c.timeout; ; waited += extension {
		n, err := c.Conn.Read(p)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		about, _ := c.network.AboutDisk(c.to, extension) // an unreachable member gets no extension
		if waited >= min(syncsPerCall*time.Duration(about.GetSyncNanos()), MaxDiskWait) {
			return 0, err
		}
		if err := c.SetReadDeadline(time.Now().Add(extension)); err != nil {
			return 0, err
		}
	}
}

// tcpAddress is an unresolved net.Addr.
type tcpAddress string

func (a tcpAddress) Network() string { return "tcp" }
func (a tcpAddress) String() string  { return string(a) }

// raftConn is an incoming raft connection. If it comes from the leader, its end may be the
// first sign that the leader's process has exited.
type raftConn struct {
	net.Conn
	node Node
	from raft.ServerID
}

// Close implements net.Conn.
func (c *raftConn) Close() error {
	c.node.OnRaftClosed(c.from)
	return c.Conn.Close()
}
