package transport

import (
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// clusterID caches the ID of this cluster. Leases and tokens count from 1 in every
// cluster, so clients name the cluster that a call is for.
type clusterID struct {
	node  func() Node
	known atomic.Pointer[string]
}

// get returns the ID. It is "" on an in-memory server, and on a follower of a new
// cluster that has not learned it yet. Only in the second case is settled false.
func (c *clusterID) get() (id string, settled bool) {
	if id := c.known.Load(); id != nil {
		return *id, true
	}
	n := c.node()
	if settled = n.ClusterID != "" || n.InMemory; settled {
		c.known.Store(&n.ClusterID)
	}
	return n.ClusterID, settled
}

// otherClusterError refuses a call that is meant for another cluster.
type otherClusterError struct{ named, id string }

func (e *otherClusterError) Error() string {
	return "the call is for cluster " + e.named + ", and this is cluster " + e.id + ": nothing was done"
}

// check refuses a call that names another cluster. Only a node that leads or knows a leader
// is authoritative: the remnant of an old cluster, or a node that does not know its
// cluster yet, answers that it does not lead. A forwarding member has already checked.
func (c *clusterID) check(call *call, m Manager) error {
	named := call.headers[wire.ClusterKey]
	if call.conn.peer || len(named) == 0 {
		return nil
	}
	id, settled := c.get()
	if settled && (id == "" || id == named[0]) {
		return nil
	}
	if s := m.Status(); id == "" || !s.Leader && s.Hint == "" {
		return &lease.NotLeaderError{}
	}
	return &otherClusterError{named[0], id}
}

// announce sends the ID to a client that has named no cluster. It skips what a node
// answers without a leader, because the node may be the remnant of an old cluster.
func (c *clusterID) announce(ctx context.Context, call *call, method string, req any) {
	if call.conn.peer || len(call.headers[wire.ClusterKey]) > 0 {
		return
	}
	read, ok := req.(interface{ GetConsistency() pb.Consistency })
	if ok && read.GetConsistency() == pb.Consistency_CONSISTENCY_STALE || strings.HasPrefix(method, "/"+pb.ClusterService_ServiceDesc.ServiceName+"/") {
		return
	}
	if id, _ := c.get(); id != "" {
		grpc.SetHeader(ctx, metadata.MD{wire.ClusterKey: {id}})
	}
}
