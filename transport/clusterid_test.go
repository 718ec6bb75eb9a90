package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/wire"
)

// memberManager is a leader, a follower, or a node without a leader. It counts releases.
type memberManager struct {
	manager
	state    lease.Status
	released atomic.Int32
}

func (m *memberManager) Status() lease.Status { return m.state }

func (m *memberManager) Do(context.Context, lease.Operation) (lease.Reply, error) {
	m.released.Add(1)
	return lease.Reply{}, nil
}

// TestCallForOtherClusterIsRejected checks that such a call has no effect, because its lease IDs
// and tokens belong to other clients here. A member without a leader is not authoritative.
func TestCallForOtherClusterIsRejected(t *testing.T) {
	leads, hears, alone := lease.Status{Leader: true}, lease.Status{Hint: "n2:1"}, lease.Status{}
	for what, c := range map[string]struct {
		node   Node
		named  string
		state  lease.Status
		reason string // of the error; "" for success
		header string // the cluster ID in the response header
	}{
		"its own":                   {Node{ClusterID: "here"}, "here", leads, "", ""},
		"none named":                {Node{ClusterID: "here"}, "", leads, "", "here"},
		"another":                   {Node{ClusterID: "here"}, "there", leads, "OTHER_CLUSTER", ""},
		"another, at a follower":    {Node{ClusterID: "here"}, "there", hears, "OTHER_CLUSTER", ""},
		"another, without a leader": {Node{ClusterID: "here"}, "there", alone, "NOT_LEADER", ""},
		"before it knows its own":   {Node{}, "there", hears, "NOT_LEADER", ""},
		"in memory":                 {Node{InMemory: true}, "there", leads, "", ""},
		"in memory, none named":     {Node{InMemory: true}, "", leads, "", ""},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &memberManager{state: c.state}
				r := serve(t, Config{Manager: m, Node: func() Node { return c.node }})
				ctx := callContext(t)
				if c.named != "" {
					ctx = metadata.AppendToOutgoingContext(ctx, wire.ClusterKey, c.named)
				}
				var header metadata.MD
				_, err := r.locks().Release(ctx, &pb.ReleaseRequest{LeaseId: 1, Name: "a", Token: 1}, grpc.Header(&header))
				if reasonOf(err) != c.reason || (err == nil) != (c.reason == "") || (m.released.Load() == 0) != (err != nil) {
					t.Errorf("%v; released %d times", err, m.released.Load())
				}
				if got := append(header.Get(wire.ClusterKey), "")[0]; got != c.header {
					t.Errorf("the response is from cluster %q, want %q", got, c.header)
				}
				if c.reason == ReasonOtherCluster {
					if info := infoOf(status.Convert(err)); info.GetMetadata()["cluster"] != "here" {
						t.Errorf("the error has details %v", info)
					}
				}
				if c.reason != "" {
					stream, err := pb.NewStreamServiceClient(r.conn).Multiplex(ctx)
					if err == nil {
						_, err = stream.Recv()
					}
					if reasonOf(err) != c.reason {
						t.Errorf("the stream ended with %v", err)
					}
				}
				if _, err := healthpb.NewHealthClient(r.conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
					t.Errorf("health: %v", err)
				}
			})
		})
	}
}

// TestForwardedCallSkipsClusterCheck checks that the leader relies on the forwarding member's check.
func TestForwardedCallSkipsClusterCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := &clusterID{node: func() Node { return Node{ClusterID: "here"} }}
		for _, peer := range []bool{false, true} {
			err := id.check(&call{conn: &conn{peer: peer}, headers: metadata.Pairs(wire.ClusterKey, "there")}, &memberManager{state: lease.Status{Leader: true}})
			var other *otherClusterError
			if errors.As(err, &other) == peer {
				t.Errorf("from a member %v: %v", peer, err)
			}
		}
	})
}
