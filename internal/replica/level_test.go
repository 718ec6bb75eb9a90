package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/test/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// raised waits until a replica is at a level.
func raised(t *testing.T, r *Replica, level machine.Level) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s is at level %d", r.nodeID, level), func() bool { return r.cfg.Store.Level() >= level })
}

// TestALoneNodeRaisesItsLevel: no other member has to know the level.
func TestALoneNodeRaisesItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		old := open(t, Config{Dir: dir, newest: machine.FirstLevel})
		out, err := propose(old, &machine.Acquire{Request: 1, Names: []string{"a"}, Mode: machine.Exclusive, TTL: 1e9})
		if err != nil {
			t.Fatal(err)
		}
		if err := old.levels.tryRaise(); err == nil || old.cfg.Store.Level() != machine.FirstLevel {
			t.Fatalf("raised above what it knows, to %d: %v", old.cfg.Store.Level(), err)
		}
		if err := old.Close(); err != nil {
			t.Fatal(err)
		}
		// The next build reads what the previous one wrote.
		r := open(t, Config{Dir: dir})
		raised(t, r, machine.NewestLevel)
		kept := func(r *Replica) {
			t.Helper()
			var hold machine.Lease
			r.cfg.Store.Read(func(m *machine.Machine) { hold, _ = m.Lease(out.Results[0].Lease) })
			if len(hold.Holds) != 1 {
				t.Errorf("%+v", hold)
			}
		}
		kept(r)
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		// The previous build refuses what it does not know.
		again, err := Open(Config{Dir: dir, Store: lease.NewStore(0), SegmentSize: 1 << 20, newest: machine.FirstLevel})
		if err != nil {
			t.Fatal(err)
		}
		for range again.Leadership() {
		}
		var level *LevelError
		if !errors.As(again.Err(), &level) || level.Level != machine.NewestLevel {
			t.Errorf("a build of the first level on a history of the second: %v", again.Err())
		}
		again.Close()
		r = open(t, Config{Dir: dir}) // and has harmed nothing
		raised(t, r, machine.NewestLevel)
		kept(r)
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestANewNodeBeginsAtItsLevel: locks that were declared in its first moment were
// listed by name, not in the order of their creation.
func TestANewNodeBeginsAtItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, Config{Dir: t.TempDir()})
		if level := r.cfg.Store.Level(); level != machine.NewestLevel {
			t.Errorf("it leads at level %d", level)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestBuildsOfTheFirstLevelStopAtALevelChange: they ignore the level in a note, so an
// entry before the note must have a command that they do not know. They know the kinds
// 1 to 12.
func TestBuildsOfTheFirstLevelStopAtALevelChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, began := range []machine.Level{machine.FirstLevel, machine.NewestLevel} {
			dir := t.TempDir()
			r := open(t, Config{Dir: dir, newest: began})
			if began < machine.NewestLevel {
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
				r = open(t, Config{Dir: dir})
			}
			raised(t, r, machine.NewestLevel)
			last, err := r.disk.LastIndex()
			if err != nil {
				t.Fatal(err)
			}
			stops := false
			for i := uint64(1); i <= last; i++ {
				var l raft.Log
				if err := r.disk.GetLog(i, &l); err != nil {
					t.Fatal(err)
				}
				if l.Type != raft.LogCommand {
					continue
				}
				if l.Data[0] == noteMark {
					var n note
					if err := json.Unmarshal(l.Data[1:], &n); err != nil {
						t.Fatal(err)
					}
					if n.Level > machine.FirstLevel && !stops {
						t.Errorf("began at level %d: a build of the first level reads past entry %d, which raises the level to %d", began, i, n.Level)
					}
					continue
				}
				// version, time, number of commands, kind of the first
				if l.Data[0] == 1 && l.Data[1] == 0 && l.Data[2] == 1 && l.Data[3] > 12 {
					stops = true
				}
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestAnOlderSnapshotIsNoWayBack: raft turns to it when it cannot read the newest one, and
// finds that the log does not have what came in between.
func TestAnOlderSnapshotIsNoWayBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Dir: t.TempDir(), TrailingEntries: 5}
		for i, newest := range []machine.Level{machine.NewestLevel - 1, machine.NewestLevel} {
			cfg.newest = newest
			r := open(t, cfg)
			raised(t, r, newest)
			for n := range 20 {
				acquire(t, r, 20*i+n)
			}
			if err := r.raft.Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
		cfg.newest = machine.NewestLevel - 1
		var level *LevelError
		if _, err := tryOpen(cfg); !errors.As(err, &level) {
			t.Errorf("an older build: %v", err)
		}
	})
}

// TestTheLevelRisesWithTheLastMember: while one member does not know a level,
// or does not answer, the cluster does not use it. Afterwards a node that does
// not know the level is not added.
func TestTheLevelRisesWithTheLastMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			if cfg.NodeID == "n2" || cfg.NodeID == "n3" {
				cfg.newest = machine.FirstLevel
			}
		})
		leader := c.leader()
		stays := func(why string) {
			t.Helper()
			for range 3 {
				if err := c.leader().levels.tryRaise(); err == nil {
					t.Fatalf("%s: raised", why)
				}
			}
			for id, n := range c.nodes {
				if n.store.Level() != machine.FirstLevel {
					t.Fatalf("%s: %s is at level %d", why, id, n.store.Level())
				}
			}
		}
		stays("two members of the build before")
		c.alter = nil
		upgrade := func(id string) {
			cfg := c.stop(c.nodes[id])
			cfg.newest = 0
			c.start(cfg)
			leader = c.leader()
		}
		upgrade("n2")
		stays("one member of the build before")
		down := c.stop(c.nodes["n3"])
		leader = c.leader()
		stays("a member that does not answer")
		down.newest = 0
		c.start(down)
		for id := range c.nodes {
			raised(t, c.nodes[id].Replica, machine.NewestLevel)
		}
		leader = c.leader()
		old := c.start(Config{NodeID: "n4", PeerAddress: memnet.Address(), Join: true, newest: machine.FirstLevel})
		var refused *lease.MemberError
		if _, err := leader.AddMember("n4", old.cfg.PeerAddress, ""); !errors.As(err, &refused) || !strings.Contains(err.Error(), "its build knows level 1 at most") {
			t.Fatalf("a node of the build before was added: %v", err)
		}
		c.stop(old)
		fresh := c.start(Config{NodeID: "n5", PeerAddress: memnet.Address(), Join: true})
		if _, err := leader.AddMember("n5", fresh.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		raised(t, fresh.Replica, machine.NewestLevel)
	})
}

// TestABuildThatCannotReadTheSnapshot: members do not speak to a build without
// incarnations, so that it would wait for ever for the commit index. It finds
// the level in a snapshot instead, says so, and harms nothing.
func TestABuildThatCannotReadTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		for _, n := range c.nodes {
			eventually(t, "a snapshot at the new level", func() bool {
				snapshots, err := n.disk.Snapshots.List()
				return err == nil && len(snapshots) > 0
			})
		}
		cfg := c.stop(c.nodes[c.others(l)[0]])
		cfg.newest = machine.FirstLevel
		var level *LevelError
		if _, err := c.tryStart(cfg); !errors.As(err, &level) {
			t.Fatalf("it started on data of a newer version: %v", err)
		}
		cfg.newest = 0
		c.start(cfg)
		acquire(t, c.leader().Replica, 1)
		c.same(c.leader())
	})
}
