package server_test

import (
	"context"
	"fmt"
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

// TestHoldersOutlastSlowDisks runs Go clients with a TTL of 10 s against a cluster with the default
// election timeout, while another client keeps the disks busy.
func TestHoldersOutlastSlowDisks(t *testing.T) {
	const fast, hangs = time.Millisecond, time.Hour
	for name, row := range map[string]struct {
		leader, followers time.Duration
		stopLeader        bool
	}{
		"all are slow":                     {1500 * time.Millisecond, 1500 * time.Millisecond, false},
		"all hang":                         {hangs, hangs, false},
		"the leader's hangs":               {hangs, fast, false},
		"the leader's is slow":             {400 * time.Millisecond, fast, false},
		"all are slow and the leader ends": {400 * time.Millisecond, 400 * time.Millisecond, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disks := make(map[string]*virtualdisk.Disk)
				cluster := rig.StartThree(t, func(c *server.Config) {
					disks[c.NodeID] = virtualdisk.New(fast)
					onDisk(disks[c.NodeID])(c)
					c.Clock, c.ElectionTimeout = clockwork.NewRealClock(), server.Defaults().ElectionTimeout
				})
				var locks []*client.Lock
				for i := range 6 { // their renewals are spread over one interval
					lock, err := connectTo(t, cluster).Acquire(t.Context(), fmt.Sprint("held/", i), client.TTL(10*time.Second))
					if err != nil {
						t.Fatal(err)
					}
					locks = append(locks, lock)
					time.Sleep(550 * time.Millisecond)
				}
				leader, busy := cluster.Leader(), connectTo(t, cluster)
				for _, disk := range disks {
					disk.Set(row.followers)
					defer disk.Repair()
				}
				disks[leader.Config.NodeID].Set(row.leader)
				if row.stopLeader {
					leader.Stop()
				}
				ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
				defer cancel()
				for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
					if lock, err := busy.Acquire(ctx, "busy"); err == nil {
						lock.Release(ctx)
					}
				}
				for _, lock := range locks {
					if err := lock.Err(); err != nil {
						t.Errorf("a healthy holder lost its lock: %v", err)
					}
				}
			})
		})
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
