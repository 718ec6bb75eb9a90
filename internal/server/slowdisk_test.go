package server_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/replica"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// onDisk makes a server write its log and votes to a disk.
func onDisk(disk *virtualdisk.Disk) func(*server.Config) {
	return func(c *server.Config) {
		c.AdjustReplica(func(r *replica.Config) { r.WrapLog, r.WrapVote = disk.WrapLog, disk.WrapVote })
	}
}

func connectTo(t *testing.T, cluster rig.Cluster) *client.Client {
	var endpoints []string
	for _, member := range cluster {
		endpoints = append(endpoints, member.Addr().String())
	}
	dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return memnet.Dial(ctx, address) })
	c, err := client.New(endpoints, client.WithClock(clockwork.NewRealClock()), client.WithDialOptions(dialer), client.WithOnWarning(func(client.Warning) {}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// TestLeaderStopsWhileFollowersHang uses up the drain timeout with a grant that cannot be committed.
func TestLeaderStopsWhileFollowersHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, warnings := observer.New(zap.WarnLevel)
		disks := make(map[string]*virtualdisk.Disk)
		cluster := rig.StartThree(t, func(c *server.Config) {
			disks[c.NodeID] = virtualdisk.New(time.Millisecond)
			onDisk(disks[c.NodeID])(c)
			c.Clock, c.Logger = clockwork.NewRealClock(), zap.New(core)
		})
		leader := cluster.Leader()
		for _, follower := range cluster[1:] {
			disks[follower.Config.NodeID].Set(time.Hour)
			defer disks[follower.Config.NodeID].Repair()
		}
		go func() {
			_, _ = leader.Locks().Acquire(t.Context(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute)})
		}()
		time.Sleep(100 * time.Millisecond)
		if err := leader.Stop(); err != nil {
			t.Errorf("Run = %v, want nil", err)
		}
		if logged := warnings.FilterMessageSnippet("audit").All(); len(logged) > 0 {
			t.Errorf("logged %v, want no warning about the audit log", logged)
		}
	})
}
