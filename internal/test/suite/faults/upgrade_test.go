//go:build full && upgrade && linux

package faults

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/agreement"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// forEachRelease runs a subtest with each release's binary.
func forEachRelease(t *testing.T, test func(t *testing.T, old string, oldLevel uint32)) {
	for _, release := range build.Releases {
		t.Run(release.Commit, func(t *testing.T) { test(t, build.Release(t, release.Commit), release.Level) })
	}
}

// TestUpgrade performs a rolling upgrade of a cluster under load, with the leader last or first.
// No held lock may be lost. The feature level must rise only after every member is upgraded; until
// then a member can be downgraded.
func TestUpgrade(t *testing.T) { forEachRelease(t, upgradeCluster) }

func upgradeCluster(t *testing.T, old string, oldLevel uint32) {
	for _, order := range []string{"leader last", "leader first"} {
		t.Run(order, func(t *testing.T) {
			g := process.NewGroup(t, process.NewPartitions(t), "--election-timeout", "500ms").UseBinary(old).Start()
			endpoints := g.Endpoints()
			c := process.NewClient(t, endpoints)
			lease, err := c.Grant(t.Context(), time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			var kept []*client.Lock
			for i := range 20 {
				own, err := c.Acquire(t.Context(), fmt.Sprint("own/", i), client.TTL(time.Minute))
				if err != nil {
					t.Fatal(err)
				}
				under, err := lease.Acquire(t.Context(), fmt.Sprint("under/", i))
				if err != nil {
					t.Fatal(err)
				}
				kept = append(kept, own, under)
			}
			x := newExploration(t, 1)
			x.add(startLinear(t, endpoints, x.seed))

			level := func() uint32 {
				t.Helper()
				s, err := c.Admin().Status(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				return s.Level
			}
			replace := func(m *process.Member, exe string) {
				t.Helper()
				x.inject(restartAs(m, exe, syscall.SIGTERM))
				g.AwaitVoters(m, 3)
				x.awaitProgress()
			}
			leader := g.Leader()
			members := g.Others(leader)
			if order == "leader first" {
				members = append([]*process.Member{leader}, members...)
			} else {
				members = append(members, leader)
			}
			replace(members[0], "")
			replace(members[0], old) // a downgrade is still possible
			replace(members[0], "")
			replace(members[1], "")
			time.Sleep(3 * time.Second)              // the leader polls the members' levels every second
			if n := max(level(), 1); n != oldLevel { // the first release does not report its level
				t.Fatalf("level = %d while a member is still old, want %d", n, oldLevel)
			}
			replace(members[2], "")
			process.Await(t, "the newest level, with no old member", func() bool { return level() == uint32(machine.NewestLevel) })
			x.finish()
			g.AwaitSameLocks()
			for _, k := range kept {
				if err := k.Err(); err != nil {
					t.Errorf("%s: %v", k.Name(), err)
					continue
				}
				if check, err := c.CheckToken(t.Context(), k.Name(), k.Token()); err != nil || !check.Live {
					t.Errorf("%s: considered held with token %d: %+v %v", k.Name(), k.Token(), check, err)
				}
				if err := k.Release(t.Context()); err != nil {
					t.Errorf("%s: %v", k.Name(), err)
				}
			}
			if err := lease.Revoke(t.Context()); err != nil {
				t.Error(err)
			}
			checkCrowds(t, c, endpoints)
			if oldLevel < uint32(machine.NewestLevel) {
				checkDowngradeIsRefused(t, g, old)
			}
		})
	}
}

// checkDowngradeIsRefused checks that an old build exits and says why, once the level has risen.
func checkDowngradeIsRefused(t *testing.T, g *process.Group, old string) {
	m := g.Leader()
	m.Stop(syscall.SIGTERM)
	m.Binary = old
	m.Spawn()
	process.Await(t, "the old build to exit on an unknown feature level", m.HasExited)
	if log := m.Logs(); !strings.Contains(log, "newer version") && !strings.Contains(log, "refusing to start") {
		t.Errorf("the old build logged:\n%s", log[max(0, len(log)-1000):])
	}
	m.Binary = ""
	m.Start() // the failed start must not have damaged the data
	g.AwaitVoters(m, 3)
}

// TestUpgradeKeepsCanceledRequests checks that an old follower does not undo a request when its call
// ends, because a retry may have been granted by then. The client's own Abandon must still work.
func TestUpgradeKeepsCanceledRequests(t *testing.T) {
	forEachRelease(t, func(t *testing.T, old string, _ uint32) {
		g := process.NewGroup(t, nil).UseBinary(old).Start()
		follower, leader := g.Members[0], g.Members[1]
		for _, m := range g.Others(follower) {
			m.Stop(syscall.SIGTERM)
			m.Binary = ""
			m.Start()
			g.AwaitVoters(m, 3)
		}
		process.Await(t, "an upgraded leader", func() bool {
			_, code := leader.Try("cluster", "transfer", leader.ID)
			return code == 0 && g.Leader() == leader
		})
		leader.Must("lock", "acquire", "job", "--ttl", "1h")
		locks := pb.NewLockServiceClient(follower.Connection())
		waitersAfterAbandon := func(request uint64) int32 {
			if _, err := locks.Abandon(t.Context(), &pb.AbandonRequest{RequestId: request}); err != nil {
				t.Fatal(err)
			}
			got, err := locks.Get(t.Context(), &pb.GetRequest{Name: "job"})
			if err != nil {
				t.Fatal(err)
			}
			return got.GetLock().GetWaiterCount()
		}

		ctx, cancel := context.WithCancel(t.Context())
		var call sync.WaitGroup
		call.Go(func() {
			locks.Acquire(ctx, &pb.AcquireRequest{Names: []string{"job"}, Ttl: durationpb.New(time.Hour), RequestId: 7, Attempt: 1, WaitForever: true})
		})
		leader.AwaitWaiter("job")
		cancel()
		call.Wait()
		for other := range uint64(5) { // these commits follow whatever the follower sends by itself
			if n := waitersAfterAbandon(100 + other); n != 1 {
				t.Fatalf("waiters after the call ended = %d, want 1", n)
			}
		}
		if n := waitersAfterAbandon(7); n != 0 {
			t.Errorf("waiters after the client's Abandon = %d, want 0", n)
		}
	})
}

// checkCrowds runs crowds at the new feature level and compares their view with the servers' state.
func checkCrowds(t *testing.T, look *client.Client, endpoints []string) {
	t.Helper()
	var crowds agreement.Crowds
	for i := range 2 {
		c, err := agreement.Start(agreement.Config{
			Endpoints: endpoints, Owner: fmt.Sprint("crowd", i), Seed: uint64(i), Hot: 2, Callers: 3, Locks: 200,
			MinTTL: time.Second, MaxTTL: 3 * time.Second, Pause: 10 * time.Millisecond,
		})
		if err != nil {
			t.Fatal(err)
		}
		crowds = append(crowds, c)
	}
	time.Sleep(3 * time.Second)
	if _, err := agreement.Round(t.Context(), look, crowds, process.WaitLimit()); err != nil {
		t.Error(err)
	}
	for _, c := range crowds {
		c.Close()
	}
}

// TestUpgradeSingleNode checks that the new build reads the old build's data directory, even after
// the old build was killed.
func TestUpgradeSingleNode(t *testing.T) { forEachRelease(t, upgradeSingleNode) }

func upgradeSingleNode(t *testing.T, old string, _ uint32) {
	s := process.NewSingle(t).UseBinary(old).Start().Members[0]
	c := process.NewClient(t, []string{s.Address})
	var kept []*client.Lock
	for i := range 50 {
		l, err := c.Acquire(t.Context(), fmt.Sprint("a", i), client.TTL(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, l)
	}
	s.Kill()
	s.Binary = ""
	s.Start()
	for _, l := range kept {
		if check, err := c.CheckToken(t.Context(), l.Name(), l.Token()); err != nil || !check.Live || l.Err() != nil {
			t.Fatalf("%s: %+v %v %v", l.Name(), check, err, l.Err())
		}
		if err := l.Release(t.Context()); err != nil {
			t.Error(err)
		}
	}
	if s, err := c.Admin().Status(t.Context()); err != nil || s.Level != uint32(machine.NewestLevel) {
		t.Errorf("level %d, %v", s.Level, err)
	}
	next, err := c.Acquire(t.Context(), "b")
	if err != nil || next.Token() <= kept[len(kept)-1].Token() {
		t.Errorf("token %d after %d, %v", next.Token(), kept[len(kept)-1].Token(), err)
	}
	if err := next.Release(t.Context()); err != nil {
		t.Error(err)
	}
	checkCrowds(t, c, []string{s.Address})
}
