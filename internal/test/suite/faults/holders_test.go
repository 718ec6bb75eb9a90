//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/internal/test/kit/slowdisk"
)

const holderTTL = 10 * time.Second

// TestHoldersKeepTheirLocks checks that no healthy holder loses its lock while a majority of the members is
// running and connected, and that grants resume after each fault. The servers have default flags. Every
// fourth seed has five members, and every third has no load between the faults.
//
// The outcome depends on real time, so a run without -explore runs nothing.
func TestHoldersKeepTheirLocks(t *testing.T) {
	if !explore.Long() {
		return
	}
	runExploration(t, func(t *testing.T, x *exploration) {
		size := 3
		if x.seed%4 == 0 {
			size = 5
		}
		g := process.NewGroupOf(t, size, nil).UseSlowDisks().Start() // no proxies, which would hide a closed port
		g.AwaitVoters(g.Leader(), size)
		x.add(startHolders(t, g.Endpoints(), 50, holderTTL))
		if x.seed%3 != 0 {
			x.add(startGrants(t, g.Endpoints()))
		}
		c, faults := process.NewClient(t, g.Endpoints()), survivableFaults(g)
		for i := 0; i < 5 && !t.Failed(); i++ {
			// The longest faults outlast the TTL.
			f, span := pick(x.rng, faults...), pick(x.rng, time.Second, 4*time.Second, 12*time.Second)
			t.Logf("%s %s for %v", time.Now().Format("15:04:05.000"), f.name, span)
			changeSyncTimes(g, x.rng)
			f.inject(x.rng, func() { time.Sleep(span) })
			changeSyncTimes(g, x.rng) // also ends a hang
			awaitGrant(t, c)
			g.AwaitVoters(g.Leader(), size) // so that the next fault leaves a majority
		}
		setSyncTime(g.Members, 0)
	})
}

// changeSyncTimes makes the disks fast, equally slow or uneven.
func changeSyncTimes(g *process.Group, r *rand.Rand) {
	var times []time.Duration
	common, uneven := pick(r, 0, randomSyncTime(r), 400*time.Millisecond), r.IntN(2) == 0
	for _, m := range g.Members {
		d := common
		if uneven {
			d = randomSyncTime(r)
		}
		m.Disk.SetDelay(d)
		times = append(times, d)
	}
	g.T.Logf("%s sync times %v", time.Now().Format("15:04:05.000"), times)
}

// survivableFaults returns the faults that must not cost a holder its lock. They must run one at a time, because
// no leader can be elected while the disks hang. The caller resets the sync times after each.
func survivableFaults(g *process.Group) []fault {
	hang := func(name string, targets func(*rand.Rand) []*process.Member) fault {
		return fault{name, func(r *rand.Rand, hold func()) {
			setSyncTime(targets(r), slowdisk.Hang)
			hold()
		}}
	}
	admin := process.NewClient(g.T, g.Endpoints()).Admin()
	return []fault{
		{"disks changing", func(r *rand.Rand, hold func()) {
			hold()
			changeSyncTimes(g, r)
			hold()
		}},
		hang("all disks hang", func(*rand.Rand) []*process.Member { return g.Members }),
		hang("the leader's disk hangs", func(*rand.Rand) []*process.Member { return []*process.Member{g.Leader()} }),
		hang("a follower's disk hangs", func(r *rand.Rand) []*process.Member { return []*process.Member{pick(r, g.Others(g.Leader())...)} }),
		shortPauses(g),
		processFaults("leader", func(*rand.Rand) *process.Member { return g.Leader() })[0],
		{"leadership transferred", func(r *rand.Rand, hold func()) {
			if _, err := admin.TransferLeadership(g.T.Context(), pick(r, g.Others(g.Leader())...).ID); err != nil {
				g.T.Logf("the transfer failed: %v", err) // allowed, unless it costs a lock
			}
			hold()
		}},
	}
}

// startHolders starts n clients that hold one lock each. The test fails as soon as one reports a loss, or if the
// servers no longer have its hold at the end.
func startHolders(t *testing.T, endpoints []string, n int, ttl time.Duration) workload {
	var locks []*client.Lock
	for i := range n {
		lock, err := process.NewClient(t, endpoints).Acquire(t.Context(), fmt.Sprint("holders/", i), client.TTL(ttl))
		if err != nil {
			t.Fatal(err)
		}
		locks = append(locks, lock)
		time.Sleep(ttl / 3 / time.Duration(n)) // so that a fault hits some holders just before a renewal
	}
	stop := startGoroutines(t, n, func(ctx context.Context, i int) {
		select {
		case <-locks[i].Done():
			t.Errorf("%s %s was lost: %v", time.Now().Format("15:04:05.000"), locks[i].Name(), locks[i].Err())
		case <-ctx.Done():
		}
	})
	return workload{name: "holders", finish: func() {
		stop()
		c := process.UntimedClient(t, endpoints...)
		for _, lock := range locks {
			check, err := c.CheckToken(t.Context(), lock.Name(), lock.Token())
			if err != nil || !check.Live {
				t.Errorf("check of %s = %+v, %v; want it held", lock.Name(), check, err)
			}
			if err := lock.Release(t.Context()); err != nil {
				t.Errorf("release of %s = %v, want it held until then", lock.Name(), err)
			}
		}
	}}
}

// startGrants starts workers that together acquire and release up to 50 locks a second.
func startGrants(t *testing.T, endpoints []string) workload {
	c := process.NewClient(t, endpoints)
	var grants atomic.Int64
	stop := startGoroutines(t, 10, func(ctx context.Context, _ int) {
		for ctx.Err() == nil {
			if acquireAndRelease(ctx, c) == nil {
				grants.Add(1)
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
	return workload{name: "grants", progress: func() int { return int(grants.Load()) }, finish: stop}
}

// awaitGrant fails the test unless a lock is granted within three TTLs.
func awaitGrant(t *testing.T, c *client.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*holderTTL)
	defer cancel()
	process.Await(t, "a grant", func() bool {
		err := acquireAndRelease(ctx, c)
		if err != nil && ctx.Err() != nil {
			t.Fatalf("no grant within %v after the fault: %v", 3*holderTTL, err)
		}
		return err == nil
	})
}

// acquireAndRelease returns nil if a fresh lock was granted.
func acquireAndRelease(ctx context.Context, c *client.Client) error {
	lock, err := c.Acquire(ctx, fmt.Sprint("grants/", rand.Uint64()), client.TTL(holderTTL))
	if err == nil {
		lock.Release(ctx) // otherwise it expires
	}
	return err
}
