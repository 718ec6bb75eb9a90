//go:build full

package server_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/internal/test/kit/virtualdisk"
)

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

func TestWatchLeavesStaleMember(t *testing.T) {
	for name, row := range map[string]struct {
		member int
		fault  func(*faultyCluster, *rig.Server)
	}{
		"the leader is cut off":   {0, (*faultyCluster).cut},
		"a follower is cut off":   {1, (*faultyCluster).cut},
		"the leader's disk hangs": {0, (*faultyCluster).hang},
		"a follower's disk hangs": {1, (*faultyCluster).hang},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFaulty(t)
				stale, others := f.Cluster[row.member], rig.Cluster{f.Cluster[1-row.member], f.Cluster[2]}
				old, writer := follow(t, stale, others[0], others[1]), connectTo(t, others)
				want := grant(t, writer, "before", time.Second)
				row.fault(f, stale)
				want = append(want, grant(t, writer, "during", 9*time.Second)...)
				old.check(t, want)

				// A new watch starts at the cluster's revision, not at the stale member's.
				late := follow(t, stale, others[0], others[1])
				after := grant(t, writer, "after", time.Second)
				late.check(t, after)
				old.check(t, append(want, after...))

				f.repair()
				time.Sleep(15 * time.Second)
				back := follow(t, stale)
				back.check(t, grant(t, writer, "repaired", time.Second))
			})
		})
	}
}
