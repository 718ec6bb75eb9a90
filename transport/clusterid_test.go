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

// member is a manager that leads, hears from a leader, or neither. It counts releases.
type member struct {
	manager
	state    lease.Status
	released atomic.Int32
}

func (m *member) Status() lease.Status { return m.state }

func (m *member) Do(context.Context, lease.Operation) (lease.Reply, error) {
	m.released.Add(1)
	return lease.Reply{}, nil
}

// TestACallForAnotherClusterIsRefused before anything is done: its numbers are those of
// other clients here. A member that is alone speaks for no cluster.
func TestACallForAnotherClusterIsRefused(t *testing.T) {
	leads, hears, alone := lease.Status{Leader: true}, lease.Status{Hint: "n2:1"}, lease.Status{}
	for what, c := range map[string]struct {
		node   Node
		named  string
		state  lease.Status
		reason string // of the refusal; "" for none
		told   string // the id in the answer's header
	}{
		"its own":                      {Node{ClusterID: "here"}, "here", leads, "", ""},
		"none named":                   {Node{ClusterID: "here"}, "", leads, "", "here"},
		"another":                      {Node{ClusterID: "here"}, "there", leads, "OTHER_CLUSTER", ""},
		"another, at a follower":       {Node{ClusterID: "here"}, "there", hears, "OTHER_CLUSTER", ""},
		"another, at one that is left": {Node{ClusterID: "here"}, "there", alone, "NOT_LEADER", ""},
		"before it knows its own":      {Node{}, "there", hears, "NOT_LEADER", ""},
		"in memory":                    {Node{InMemory: true}, "there", leads, "", ""},
		"in memory, none named":        {Node{InMemory: true}, "", leads, "", ""},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &member{state: c.state}
				r := serve(t, Config{Manager: m, Node: func() Node { return c.node }})
				ctx := soon(t)
				if c.named != "" {
					ctx = metadata.AppendToOutgoingContext(ctx, wire.ClusterKey, c.named)
				}
				var header metadata.MD
				_, err := r.locks().Release(ctx, &pb.ReleaseRequest{LeaseId: 1, Name: "a", Token: 1}, grpc.Header(&header))
				if reasonOf(err) != c.reason || (err == nil) != (c.reason == "") || (m.released.Load() == 0) != (err != nil) {
					t.Errorf("%v; released %d times", err, m.released.Load())
				}
				if got := append(header.Get(wire.ClusterKey), "")[0]; got != c.told {
					t.Errorf("the answer is of cluster %q, want %q", got, c.told)
				}
				if c.reason == ReasonOtherCluster {
					if info := infoOf(status.Convert(err)); info.GetMetadata()["cluster"] != "here" {
						t.Errorf("the refusal says %v", info)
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

// TestAForwardedCallIsNotCheckedAgain: the member that was asked has done that.
func TestAForwardedCallIsNotCheckedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := &clusterID{node: func() Node { return Node{ClusterID: "here"} }}
		for _, peer := range []bool{false, true} {
			err := id.check(&call{conn: &conn{peer: peer}, headers: metadata.Pairs(wire.ClusterKey, "there")}, &member{state: lease.Status{Leader: true}})
			var other *otherClusterError
			if errors.As(err, &other) == peer {
				t.Errorf("from a member %v: %v", peer, err)
			}
		}
	})
}
