package peer

import (
	"net"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// SuspectConnections runs closeDeadConnections in the background, unless it is already running for the member.
func (n *Network) SuspectConnections(member Endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || n.suspects[member.ID] {
		return
	}
	n.suspects[member.ID] = true
	var conns []net.Conn
	for c := range n.open {
		if c.to == member.ID {
			conns = append(conns, c)
		}
	}
	n.group.Go(func() {
		n.closeDeadConnections(member, conns)
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.suspects, member.ID)
	})
}

// closeDeadConnections closes the connections to a member that responds on a new connection, but not on
// its old one. A firewall that has lost its state causes that, and so does TCP's backoff after a partition.
// Keepalives would take longer to notice than a short lease lasts. A member that is slow or paused keeps its
// connections, and with them the calls that were forwarded to it.
func (n *Network) closeDeadConnections(member Endpoint, conns []net.Conn) {
	const margin = 250 * time.Millisecond
	began := time.Now()
	if len(conns) == 0 || n.Probe(member, time.Second) != nil {
		return
	}
	_, err := callOnce(n, member, time.Since(began)+margin, peerpb.PeerServiceClient.Term, &peerpb.TermRequest{})
	if status.Code(err) != codes.DeadlineExceeded {
		return
	}
	for _, c := range conns {
		c.Close()
	}
}
