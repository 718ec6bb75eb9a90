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

// clusterID caches this cluster's ID. Two clusters may issue the same lease IDs and tokens, so
// clients state which cluster a call is for.
type clusterID struct {
	node  func() Node
	known atomic.Pointer[string]
}

// get returns the ID, which is "" on an in-memory server and on a follower of a new cluster
// that has not learned it yet. settled is false only in the second case.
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

// otherClusterError rejects a call that is addressed to another cluster.
type otherClusterError struct{ requested, id string }

func (e *otherClusterError) Error() string {
	return "the call is for cluster " + e.requested + ", but this is cluster " + e.id + "; it was not executed"
}

// check rejects a call that is addressed to another cluster. Only a node that is the leader or
// knows one is authoritative. A node left over from an old cluster, or one that does not know
// its cluster yet, returns NOT_LEADER. Forwarded calls were checked by the forwarding member.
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

// announce sends the ID to a client that did not specify a cluster. It skips calls that a node
// can serve without a leader, because the node may be left over from an old cluster.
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
