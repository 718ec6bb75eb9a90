//go:build full && upgrade && linux

package faults

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/process"
	"github.com/distlock/distlock/lease/machine"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestUpgradeStoppedCluster kills all members of each release, and starts only a majority with this build.
// Every hold and queue position must survive, and the third member must be able to return later.
func TestUpgradeStoppedCluster(t *testing.T) {
	forEachRelease(t, build.Releases, func(t *testing.T, old string, oldLevel uint32) {
		g := process.NewGroup(t, nil).UseBinary(old).Start()
		leader := g.Leader()
		g.AwaitVoters(leader, 3)
		c := process.UntimedClient(t, g.Endpoints()...)
		kept := acquireMany(t, c)
		granted := make(chan error, 1)
		go func() {
			_, err := c.Acquire(t.Context(), kept[0].Name(), client.TTL(time.Minute))
			granted <- err
		}()
		leader.AwaitWaiter(kept[0].Name())

		for _, m := range g.Members {
			m.Kill()
		}
		g.UseBinary("")
		for _, m := range g.Others(leader) {
			m.Start()
		}
		g.Leader(leader)
		checkAndRelease(t, c, kept)
		if err := <-granted; err != nil {
			t.Errorf("the waiter got %v, want the lock", err)
		}

		isToldOfLevel := oldLevel > 1 // the first release gets no connection
		if isToldOfLevel && oldLevel < uint32(machine.OldestServedLevel) {
			checkOldBuildExits(t, g, leader, old)
		} else {
			leader.Start()
			g.AwaitVoters(leader, 3)
		}
		g.AwaitSameLocks()
	})
}

// TestUpgradeOfOneMemberRollsBack upgrades one member of a cluster that needs all members stopped. That member must say so,
// forward nothing, and return the leadership. It must then start with the old build again.
func TestUpgradeOfOneMemberRollsBack(t *testing.T) {
	releases := slices.DeleteFunc(slices.Clone(build.Releases), func(v build.Version) bool {
		return v.Commit == build.First || slices.Contains(build.Rolling, v)
	})
	forEachRelease(t, releases, func(t *testing.T, old string, oldLevel uint32) {
		g := process.NewGroup(t, nil).UseBinary(old).Start()
		leader := g.Leader()
		process.Await(t, "the release's level", func() bool { s, _ := leader.Status(); return s.GetLevel() == oldLevel })
		c := process.UntimedClient(t, g.Endpoints()...)
		kept := acquireMany(t, c)

		m := g.Others(leader)[0]
		restartAs(m, "", syscall.SIGTERM).inject(nil, nil)
		process.Await(t, "the warning", func() bool { return strings.Contains(m.Logs(), "too old for a rolling upgrade") })
		request := &pb.AcquireRequest{Names: []string{"forwarded"}, Ttl: durationpb.New(time.Minute)}
		if r, err := pb.NewLockServiceClient(m.Connection()).Acquire(t.Context(), request); err == nil {
			t.Errorf("the upgraded member granted %v, want a redirect", r)
		}

		// With the longer log, only the upgraded member can win the next election.
		other := g.Others(leader)[1]
		other.Kill()
		leader.Must("lock", "acquire", "late", "--ttl", "1h")
		leader.Kill()
		other.Start()
		g.Leader(m, leader)
		leader.Start()
		g.AwaitVoters(m, 3)

		restartAs(m, old, syscall.SIGTERM).inject(nil, nil)
		if s := g.AwaitVoters(m, 3); s.GetLevel() > oldLevel {
			t.Errorf("level = %d, want %d", s.GetLevel(), oldLevel)
		}
		checkAndRelease(t, c, kept)
	})
}

// TestUpgradeSingleNode checks that the new build reads the old build's data directory, even after
// the old build was killed.
func TestUpgradeSingleNode(t *testing.T) {
	forEachRelease(t, build.Releases, func(t *testing.T, old string, _ uint32) {
		s := process.NewSingle(t).UseBinary(old).Start().Members[0]
		c := process.NewClient(t, []string{s.Address})
		kept := acquireMany(t, c)
		restartAs(s, "", syscall.SIGKILL).inject(nil, nil)
		checkAndRelease(t, c, kept)
		if s, err := c.Admin().Status(t.Context()); err != nil || s.Level != uint32(machine.NewestLevel) {
			t.Errorf("level %d, %v", s.Level, err)
		}
		checkCrowds(t, c, []string{s.Address})
	})
}

func acquireMany(t *testing.T, c *client.Client) (locks []*client.Lock) {
	t.Helper()
	for i := range 50 {
		l, err := c.Acquire(t.Context(), fmt.Sprint("a", i), client.TTL(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		locks = append(locks, l)
	}
	return locks
}

// checkAndRelease checks that the locks are still held, and that the next token is above theirs.
func checkAndRelease(t *testing.T, c *client.Client, locks []*client.Lock) {
	t.Helper()
	for _, l := range locks {
		if check, err := c.CheckToken(t.Context(), l.Name(), l.Token()); err != nil || !check.Live || l.Err() != nil {
			t.Fatalf("check of %s = %+v, %v, and its error is %v; want it held", l.Name(), check, err, l.Err())
		}
		if err := l.Release(t.Context()); err != nil {
			t.Error(err)
		}
	}
	next, err := c.Acquire(t.Context(), "next")
	if err != nil {
		t.Fatal(err)
	}
	if last := locks[len(locks)-1].Token(); next.Token() <= last {
		t.Errorf("next token = %d, want one above %d", next.Token(), last)
	}
	if err := next.Release(t.Context()); err != nil {
		t.Error(err)
	}
}
