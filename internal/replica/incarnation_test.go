package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/internal/test/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// stops waits until a node has stopped by itself, and returns why.
func stops(t *testing.T, n *node) error {
	t.Helper()
	<-n.done
	return n.Err()
}

// TestAWipedVoterHasNoVote: a voter that has lost its disk has no vote. n1 and
// n2 acknowledge a grant, n1 fails, n2 comes back empty, and n3, which does not
// have the grant, returns.
func TestAWipedVoterHasNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		ids := c.others(l)
		behind, wiped := ids[0], ids[1]
		c.same(l) // an empty node cannot say that there is a history
		cfgBehind := c.stop(c.nodes[behind])
		acquire(t, l.Replica, 0)
		cfgWiped := c.stop(c.nodes[wiped])
		cfgLeader := c.stop(l)
		cfgWiped.Dir = filepath.Join(t.TempDir(), "empty")
		c.start(cfgBehind)
		empty := c.start(cfgWiped)
		err := stops(t, empty)
		var replaced *ReplacedError
		if !errors.As(err, &replaced) || replaced.NodeID != wiped || !strings.Contains(err.Error(), "cluster remove "+wiped) || !strings.Contains(err.Error(), "--join") {
			t.Fatalf("it stopped with %v", err)
		}
		c.stop(empty)
		// With --join it is refused too, until the old member has been removed.
		cfgWiped.Join, cfgWiped.InitialCluster = true, nil
		joiner := c.start(cfgWiped)
		c.start(cfgLeader)
		next := c.leader()
		var refusal *lease.MemberError
		if _, err := next.AddMember(joiner.MemberID(), cfgWiped.PeerAddress, ""); !errors.As(err, &refusal) || !strings.Contains(err.Error(), "another data directory") {
			t.Fatalf("a wiped voter was taken in: %v", err)
		}
		// At another address it is refused too.
		if _, err := next.AddMember(joiner.MemberID(), memnet.Address(), ""); !errors.As(err, &refusal) || !strings.Contains(err.Error(), "another data directory") {
			t.Fatalf("a wiped voter was taken in at another address: %v", err)
		}
		if got := locks(t, next.store); got != 1 {
			t.Fatalf("%d locks: the acknowledged grant is lost", got)
		}
		if err := next.RemoveMember(wiped); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it is a learner", func() bool {
			_, err := c.leader().AddMember(joiner.MemberID(), cfgWiped.PeerAddress, "")
			return err == nil
		})
		eventually(t, "it votes", func() bool { return c.leader().PromoteMember(wiped) == nil })
		acquire(t, c.leader().Replica, 1)
		c.same(c.leader())
	})
}

// TestACopyOfAMember: a copy of a member's directory does not start at another
// address, and the cluster does not move a member that runs.
func TestACopyOfAMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		original := c.nodes[c.others(l)[0]]
		cfg := c.stop(original)
		twin := cfg
		twin.Dir = copyDir(t, cfg.Dir)
		cfg.ElectionTimeout = time.Hour // it never stands: the leader is always another member
		c.start(cfg)
		c.same(c.leader())
		twin.PeerAddress = memnet.Address()
		if _, err := c.tryStart(twin); err == nil || !strings.Contains(err.Error(), cfg.NodeID+" runs at "+cfg.PeerAddress) {
			t.Fatalf("a copy started at another address: %v", err)
		}
		var refusal *lease.MemberError
		if _, err := c.leader(cfg.NodeID).AddMember(cfg.NodeID, twin.PeerAddress, ""); !errors.As(err, &refusal) || !strings.Contains(err.Error(), "stop it there first") {
			t.Fatalf("a running member was moved: %v", err)
		}
		acquire(t, c.leader().Replica, 1)
	})
}

// TestACopyOfTheLeader hears from the leader itself that it runs elsewhere: no other member
// can say for certain who leads.
func TestACopyOfTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		acquire(t, c.leader().Replica, 0)
		cfg := c.stop(c.nodes["n1"])
		twin := cfg
		twin.Dir, twin.PeerAddress = copyDir(t, cfg.Dir), memnet.Address()
		n1 := c.start(cfg)
		eventually(t, "n1 leads", func() bool {
			c.leader().TransferLeadership("n1")
			return n1.told().Leader
		})
		if _, err := c.tryStart(twin); err == nil || !strings.Contains(err.Error(), "n1 runs at "+cfg.PeerAddress) {
			t.Errorf("a copy of the leader ended with %v", err)
		}
	})
}

// TestADirectorySetBackStops: a member that was started again since must not
// run on an older copy of its directory: the others have its later votes.
func TestADirectorySetBackStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		old := cfg
		old.Dir = copyDir(t, cfg.Dir)
		for i := range 2 {
			n := c.start(cfg)
			acquire(t, c.leader().Replica, i+1)
			c.same(c.leader())
			for _, id := range c.others(n) { // whoever answers the copy knows the last start
				eventually(t, id+" knows the start", func() bool { return c.nodes[id].peers.Starts().Last(n.self).Nonce == n.peers.Start().Nonce })
			}
			c.stop(n)
		}
		again := c.start(old)
		err := stops(t, again)
		var stale *CopyError
		if !errors.As(err, &stale) || stale.NodeID != cfg.NodeID || stale.This != 2 || stale.Last != 3 {
			t.Fatalf("its second start, after a third one elsewhere, stopped with %v", err)
		}
		c.stop(again)
		if _, err := c.tryStart(old); !errors.As(err, &stale) {
			t.Errorf("it was let in when it was started again: %v", err)
		}
		c.start(cfg)
		acquire(t, c.leader().Replica, 3)
		c.same(c.leader())
	})
}

// TestTheAdviceToACopyKeepsTheMember: whoever reads it may have started a copy beside
// the member itself, which is not to be removed then.
func TestTheAdviceToACopyKeepsTheMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text := (&CopyError{NodeID: "n2", This: 2, Last: 2}).Error()
		before, _, found := strings.Cut(text, "distlock cluster remove n2")
		if !found || !strings.Contains(before, "if n2 runs elsewhere, only delete this directory; if not, ") {
			t.Error(text)
		}
	})
}

// TestTheAdviceHelpsWithoutALeader: who has lost most members has no leader that could
// remove one, and is told how to get one.
func TestTheAdviceHelpsWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, err := range []error{
			&ReplacedError{NodeID: "n2"}, &CopyError{NodeID: "n2"}, &DivergedError{NodeID: "n2", Alone: true}, &datadir.CorruptError{Member: "n2", Err: os.ErrNotExist},
		} {
			if _, after, found := strings.Cut(err.Error(), "distlock cluster remove n2"); !found || !strings.Contains(after, "distlock cluster recover") {
				t.Error(err)
			}
		}
	})
}

// TestAMoveIsAgreed: a member that has moved does not start before the cluster
// agrees.
func TestAMoveIsAgreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		c.misses(l, cfg.NodeID)
		cfg.PeerAddress = memnet.Address()
		var moved *MovedError
		if _, err := c.tryStart(cfg); !errors.As(err, &moved) {
			t.Fatalf("it started at an address that nobody knows: %v", err)
		}
		for range 2 { // it may be repeated
			if _, err := l.AddMember(cfg.NodeID, cfg.PeerAddress, ""); err != nil {
				t.Fatal(err)
			}
		}
		c.start(cfg)
		acquire(t, c.leader().Replica, 1)
		c.same(c.leader())
		if s, _ := c.leader().server(c.nodes[cfg.NodeID].self); string(s.Address) != cfg.PeerAddress || s.Suffrage != raft.Voter {
			t.Errorf("recorded: %+v", s)
		}
	})
}

// TestNoMoveToWhereAMemberIsNot: the leader runs, so it has not moved, and where another
// node answers no member can have moved to.
func TestNoMoveToWhereAMemberIsNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuses := func(l *node, id, to, why string) {
			t.Helper()
			var refusal *lease.MemberError
			if _, err := l.AddMember(id, to, ""); !errors.As(err, &refusal) || !strings.Contains(err.Error(), why) {
				t.Errorf("%s to %s: %v", id, to, err)
			}
		}
		c, other := newCluster(t, 3, nil), newCluster(t, 1, nil)
		l, alone, free := c.nodes["n1"], other.leader(), memnet.Address()
		eventually(t, "n1 leads", func() bool { // the other cluster knows its name, and tells nobody else
			c.leader().TransferLeadership("n1")
			return l.told().Leader
		})
		refuses(l, "n1", free, "it leads, at "+l.cfg.PeerAddress+": stop it there")
		refuses(alone, "n1", free, "restart it with --peer-address "+free)
		c.stop(c.nodes["n2"])
		c.misses(l, "n2")
		waits := c.start(Config{NodeID: "n9", PeerAddress: memnet.Address(), Join: true})
		for _, n := range []*node{waits, alone} {
			refuses(l, "n2", n.cfg.PeerAddress, "is not member n2")
		}
	})
}

// TestAnotherClusterAgreesToNoMove: members of the first builds have the same id in every
// cluster. One that is started on the directory of another cluster's member is called by
// the leader of this one.
func TestAnotherClusterAgreesToNoMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := func(cfg *Config) {
			file := filepath.Join(cfg.Dir, datadir.IdentityFile)
			if _, err := os.Stat(file); err == nil {
				return
			}
			if err := errors.Join(os.MkdirAll(cfg.Dir, 0o700), os.WriteFile(file, fmt.Appendf(nil, `{"nodeId":%q}`, cfg.NodeID), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		one, other := newCluster(t, 3, first), newCluster(t, 3, first)
		one.same(one.leader())
		var cfg Config
		for _, id := range []string{"n1", "n2", "n3"} {
			cfg = one.stop(one.nodes[id])
		}
		other.same(other.leader())
		cfg.PeerAddress = other.stop(other.nodes["n3"]).PeerAddress
		var moved *MovedError
		if _, err := one.tryStart(cfg); !errors.As(err, &moved) {
			t.Errorf("it started: %v", err)
		}
	})
}

// TestAMoveNamesTheCluster: the directory may be that of another cluster's member of the
// same name, which has not moved.
func TestAMoveNamesTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		n := c.nodes[c.others(l)[0]]
		c.same(l)
		cfg := c.stop(n)
		cfg.PeerAddress = memnet.Address()
		if _, err := c.tryStart(cfg); err == nil || !strings.Contains(err.Error(), "is of cluster "+l.ClusterID()+", which knows node "+n.nodeID) {
			t.Errorf("it ended with %v", err)
		}
	})
}

// TestAMemberThatFindsNobodyMoves: all others have moved while a member was down, so
// that it knows none of them where they are now. It starts at another address, too, once
// the cluster knows that.
func TestAMemberThatFindsNobodyMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		acquire(t, c.leader().Replica, 0)
		c.same(c.leader())
		configs, moved := make(map[string]Config), make(map[string]string)
		for _, id := range []string{"n1", "n2", "n3"} {
			cfg := c.stop(c.nodes[id])
			cfg.PeerAddress, cfg.InitialCluster = memnet.Address(), nil
			configs[id] = cfg
			if id != "n3" {
				moved[id] = cfg.PeerAddress
			}
		}
		for id := range moved {
			cfg := configs[id]
			cfg.Moved = moved
			c.start(cfg)
		}
		eventually(t, "n3 is known at its new address", func() bool {
			_, err := c.leader().AddMember("n3", configs["n3"].PeerAddress, "")
			return err == nil
		})
		c.start(configs["n3"])
		acquire(t, c.leader().Replica, 1)
		c.same(c.leader())
	})
}

// TestAMovedMemberHearsThatItWasRemoved, when it was down then, and starts at another
// address; also when there is another member of its name.
func TestAMovedMemberHearsThatItWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.same(l)
		name := c.others(l)[0]
		cfg := c.stop(c.nodes[name])
		if err := l.RemoveMember(name); err != nil {
			t.Fatal(err)
		}
		starts := func() {
			t.Helper()
			cfg := cfg
			cfg.Dir, cfg.PeerAddress = copyDir(t, cfg.Dir), memnet.Address()
			var removed *RemovedError
			for range 2 {
				if _, err := c.tryStart(cfg); !errors.As(err, &removed) || removed.NodeID != name {
					t.Errorf("it ended with %v", err)
				}
			}
		}
		starts()
		next := c.start(Config{NodeID: name, PeerAddress: memnet.Address(), Join: true})
		if _, err := c.leader().AddMember(next.MemberID(), next.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		starts()
	})
}

// TestAllMembersMove: members of which so many have moved at once that there is no
// leader find each other where Moved says, and agree; then nobody needs it any more.
func TestAllMembersMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, moving := range []int{2, 3} {
			c := newCluster(t, 3, nil)
			acquire(t, c.leader().Replica, 0)
			moved := make(map[string]string)
			var configs []Config
			for _, id := range []string{"n1", "n2", "n3"} {
				cfg := c.stop(c.nodes[id])
				if cfg.InitialCluster = nil; len(moved) < moving {
					cfg.PeerAddress = memnet.Address()
					moved[id] = cfg.PeerAddress
				}
				configs = append(configs, cfg)
			}
			for _, cfg := range configs {
				cfg.Moved = moved
				c.start(cfg)
			}
			acquire(t, c.leader().Replica, 1)
			for id, n := range c.nodes {
				eventually(t, id+" knows the new addresses", func() bool {
					for name, address := range moved {
						if s, _ := peer.Find(n.configuration().Servers, name); string(s.Address) != address || s.Suffrage != raft.Voter {
							return false
						}
					}
					return true
				})
			}
			for _, cfg := range configs {
				c.stop(c.nodes[cfg.NodeID])
			}
			for _, cfg := range configs {
				c.start(cfg)
			}
			acquire(t, c.leader().Replica, 2)
			c.same(c.leader())
		}
	})
}

// TestAMemberThatRunsHasNotMoved: Moved does not let a copy of a member's directory
// run beside the member.
func TestAMemberThatRunsHasNotMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		acquire(t, c.leader().Replica, 0)
		cfg := c.stop(c.nodes["n1"])
		twin := cfg
		twin.Dir = copyDir(t, cfg.Dir)
		c.start(cfg)
		c.same(c.leader())
		twin.PeerAddress = memnet.Address()
		twin.Moved = map[string]string{"n1": twin.PeerAddress}
		if _, err := c.tryStart(twin); err == nil || !strings.Contains(err.Error(), "stop it there") {
			t.Fatalf("a copy was started: %v", err)
		}
		acquire(t, c.leader().Replica, 1)
	})
}

// TestAWipedMemberDoesNotLeadAlone: a member that lost its directory, and is
// started without a list, stops as soon as a member of its old cluster looks for it,
// before it has granted anything. So it does however often it is started again, as a
// supervisor does; also when it has begun a history alone while the others were away.
func TestAWipedMemberDoesNotLeadAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		own := cfg.Dir
		cfg.Dir, cfg.InitialCluster = t.TempDir(), nil
		var replaced *ReplacedError
		for range 3 {
			alone := c.start(cfg)
			if err := stops(t, alone); !errors.As(err, &replaced) || replaced.NodeID != cfg.NodeID || replaced.ClusterID != l.ClusterID() {
				t.Fatalf("it stopped with %v", err)
			}
			if n := len(alone.configuration().Servers.Servers); n > 0 {
				t.Error("it had begun a history")
			}
			c.stop(alone)
		}
		others := []Config{c.stop(l), c.stop(c.nodes[c.others(l)[0]])}
		alone := c.start(cfg)
		acquire(t, c.leader().Replica, 0)
		c.stop(alone)
		alone = c.start(cfg) // it has a history now
		for _, other := range others {
			c.start(other)
		}
		if err := stops(t, alone); !errors.As(err, &replaced) {
			t.Fatalf("it stopped with %v", err)
		}
		c.stop(alone)
		if _, err := tryOpen(cfg); !errors.As(err, &replaced) {
			t.Errorf("started once more: %v", err)
		}
		cfg.Dir = own
		c.start(cfg)
		c.same(c.leader())
	})
}

// TestAMoveIsRememberedWithoutTheLog: a member that has moved may be killed
// before the move is in its log, and then be needed to elect the next leader.
func TestAMoveIsRememberedWithoutTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		ids := c.others(l)
		cfg := c.stop(c.nodes[ids[0]])
		before := copyDir(t, cfg.Dir)
		c.misses(l, cfg.NodeID)
		cfg.PeerAddress = memnet.Address()
		if _, err := l.AddMember(cfg.NodeID, cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		c.start(cfg)
		stopped := c.stop(c.nodes[cfg.NodeID])
		// The log as before the move, with the identity file that has the move.
		told, err := os.ReadFile(filepath.Join(stopped.Dir, datadir.IdentityFile))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(before, datadir.IdentityFile), told, 0o600); err != nil {
			t.Fatal(err)
		}
		cfg.Dir = before
		c.stop(c.nodes[ids[1]])
		c.start(cfg)
		acquire(t, c.leader().Replica, 1)
	})
}

// TestListsThatDiffer: nodes of a new cluster with different lists do not
// begin, and name both lists.
func TestListsThatDiffer(t *testing.T) {
	start := func(t *testing.T, lists map[string][]string) (*cluster, map[string]string) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		at := make(map[string]string)
		for _, id := range []string{"n1", "n2", "n3"} {
			at[id] = memnet.Address()
		}
		for id, names := range lists {
			list := make(map[string]string)
			for _, name := range names {
				list[name] = at[name]
			}
			c.start(Config{NodeID: id, PeerAddress: at[id], InitialCluster: list})
		}
		return c, at
	}
	t.Run("one is shorter", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, at := start(t, map[string][]string{"n1": {"n1", "n2"}, "n2": {"n1", "n2", "n3"}, "n3": {"n1", "n2", "n3"}})
			for _, id := range []string{"n1", "n2"} {
				var lists *ListError
				if err := stops(t, c.nodes[id]); !errors.As(err, &lists) || !strings.Contains(err.Error(), "n1="+at["n1"]+",n2="+at["n2"]+",") ||
					!strings.Contains(err.Error(), "n3="+at["n3"]) {
					t.Errorf("%s stopped with %v", id, err)
				}
			}
			if n3 := c.nodes["n3"]; n3.raft.LastIndex() > 0 {
				t.Error("n3 has begun")
			}
		})
	})
	t.Run("one is alone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c, _ := start(t, map[string][]string{"n1": {"n1"}})
			first := c.leader()
			acquire(t, first.Replica, 0)
			for _, id := range []string{"n2", "n3"} {
				list := map[string]string{"n1": first.cfg.PeerAddress, "n2": memnet.Address(), "n3": memnet.Address()}
				n := c.start(Config{NodeID: id, PeerAddress: list[id], InitialCluster: list})
				if err := stops(t, n); err == nil || !strings.Contains(err.Error(), "n1 at ") || !strings.Contains(err.Error(), "has a history already") {
					t.Errorf("%s stopped with %v", id, err)
				}
			}
			acquire(t, first.Replica, 1)
			if err := first.Err(); err != nil {
				t.Errorf("who serves stopped for a stranger's list: %v", err)
			}
		})
	})
}

// TestANewClusterWaitsForAll: a new cluster begins only once all members have
// answered. A majority is not enough: one of it could be a member that has lost
// its disk.
func TestANewClusterWaitsForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		list := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
		for _, id := range []string{"n1", "n2"} {
			c.start(Config{NodeID: id, PeerAddress: list[id], InitialCluster: list})
		}
		time.Sleep(5 * introductionInterval) // they would begin in the first round
		for _, id := range []string{"n1", "n2"} {
			if n := c.nodes[id]; n.raft.LastIndex() > 0 || n.Err() != nil {
				t.Errorf("%s has begun: %v", id, n.Err())
			}
			cfg := c.stop(c.nodes[id]) // and may be stopped, and started again
			c.start(cfg)
		}
		c.start(Config{NodeID: "n3", PeerAddress: list["n3"], InitialCluster: list})
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.same(l)
		for id, n := range c.nodes {
			if name, incarnation := peer.SplitID(n.self); name != id || incarnation == "" {
				t.Errorf("%s goes by %q", id, n.self)
			}
		}
	})
}

// TestAMemberWithoutItsLog: a member that has its identity but no log has lost
// its history.
func TestAMemberWithoutItsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.same(l)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		entries, err := os.ReadDir(cfg.Dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.Name() != datadir.IdentityFile {
				if err := os.RemoveAll(filepath.Join(cfg.Dir, e.Name())); err != nil {
					t.Fatal(err)
				}
			}
		}
		var corrupt *datadir.CorruptError
		for _, join := range []bool{false, true} {
			cfg.Join = join
			if join {
				cfg.InitialCluster = nil
			}
			if _, err := c.tryStart(cfg); !errors.As(err, &corrupt) {
				t.Errorf("it started without its log: %v", err)
			}
		}
	})
}

// TestStrangersAreToldNothing: a node that is no member is told nothing,
// whatever names it knows, and nothing of it reaches raft.
func TestStrangersAreToldNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		raised(t, l.Replica, machine.NewestLevel)
		follower := c.nodes[c.others(l)[0]]
		eventually(t, "the follower knows the cluster", func() bool { return follower.ClusterID() != "" && follower.store.Level() == machine.NewestLevel })
		known := follower.self
		name := raft.ServerID(follower.nodeID)
		for what, h := range map[string]peer.Hello{
			"nothing":                    {},
			"a name":                     {NodeID: name},
			"a name and the cluster":     {NodeID: name, ClusterID: l.ClusterID()},
			"a member, and for nobody":   {NodeID: known, ClusterID: l.ClusterID()},
			"a member, and for a name":   {NodeID: known, ClusterID: l.ClusterID(), To: raft.ServerID(l.nodeID)},
			"a member's earlier start":   {NodeID: known, ClusterID: l.ClusterID(), To: l.self, Start: peer.Start{Start: 1, Nonce: "another"}},
			"a member without a start":   {NodeID: known, ClusterID: l.ClusterID(), To: l.self},
			"a stranger for this node":   {NodeID: "n9", ClusterID: l.ClusterID(), To: l.self, Start: peer.Start{Start: 1, Nonce: "x"}},
			"another disk of a member's": {NodeID: peer.ID(follower.nodeID, peer.RandomID()), ClusterID: l.ClusterID(), To: l.self, Start: peer.Start{Start: 9, Nonce: "x"}},
			"of another cluster":         {NodeID: known, ClusterID: "another", To: l.self, Start: follower.peers.Start()},
			"for another disk of this":   {NodeID: known, ClusterID: l.ClusterID(), To: peer.ID(l.nodeID, peer.RandomID()), Start: follower.peers.Start()},
		} {
			for _, kind := range []peer.Kind{peer.KindRaft, peer.KindPeer, peer.KindForward, peer.KindProbe} {
				conn, err := memnet.Dial(t.Context(), l.cfg.PeerAddress)
				if err != nil {
					t.Fatal(err)
				}
				conn.SetDeadline(time.Now().Add(10 * time.Second))
				if err := h.Send(conn, kind); err != nil {
					t.Fatal(err)
				}
				told, _ := io.ReadAll(conn)
				conn.Close()
				if len(told) > 0 && (told[0] == peer.AnswerMember || told[0] == peer.AnswerLegacy) {
					t.Errorf("%s, %c: welcome", what, kind)
				}
				if h.To != l.self && (strings.Contains(string(told), l.ClusterID()) || strings.Contains(string(told), string(l.self))) {
					t.Errorf("%s, %c: told %q", what, kind, told)
				}
			}
		}
		// An introduction without a known name is not answered.
		for _, h := range []peer.Hello{{}, {NodeID: "n9"}, {NodeID: "n9", Members: map[string]string{"n9": "here"}}} {
			conn, err := memnet.Dial(t.Context(), l.cfg.PeerAddress)
			if err != nil {
				t.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(10 * time.Second))
			if err := h.Send(conn, peer.KindIntroduce); err != nil {
				t.Fatal(err)
			}
			if told, _ := io.ReadAll(conn); len(told) > 0 {
				t.Errorf("%+v: told %q", h, told)
			}
			conn.Close()
		}
		if now := c.leader(); now != l {
			t.Errorf("%s leads", now.nodeID)
		}
	})
}

// TestEveryConnectionIsForOneDisk: raft's calls name no target, so each
// connection does: messages for one disk reach no other disk at the same
// address.
func TestEveryConnectionIsForOneDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		id := c.others(l)[0]
		right := c.nodes[id].end()
		wrong := peer.Endpoint{ID: peer.ID(id, peer.RandomID()), Address: right.Address}
		var other *peer.WrongNodeError
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		for _, kind := range []peer.Kind{peer.KindRaft, peer.KindPeer, peer.KindForward, peer.KindProbe} {
			if _, err := l.peers.Dial(ctx, wrong, kind); !errors.As(err, &other) {
				t.Errorf("%c reached another disk: %v", kind, err)
			}
			conn, err := l.peers.Dial(ctx, right, kind)
			if err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		if _, err := l.peers.About(wrong, time.Second); err == nil {
			t.Error("another disk told about itself")
		}
		for _, call := range []func() error{
			func() error {
				return l.transport.RequestVote(wrong.ID, raft.ServerAddress(wrong.Address), &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{})
			},
			func() error {
				return l.transport.RequestPreVote(wrong.ID, raft.ServerAddress(wrong.Address), &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{})
			},
			func() error {
				return l.transport.AppendEntries(wrong.ID, raft.ServerAddress(wrong.Address), &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
			},
			func() error {
				_, err := l.transport.AppendEntriesPipeline(wrong.ID, raft.ServerAddress(wrong.Address))
				return err
			},
			func() error {
				return l.transport.TimeoutNow(wrong.ID, raft.ServerAddress(wrong.Address), &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{})
			},
		} {
			if err := call(); !errors.As(err, &other) {
				t.Errorf("raft reached another disk: %v", err)
			}
		}
	})
}

// TestADirectoryOfAnEarlierBuild: a directory of a build before incarnations
// keeps its bare name for good.
func TestADirectoryOfAnEarlierBuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r, err := tryOpen(Config{Dir: dir, newest: machine.FirstLevel})
		if err != nil {
			t.Fatal(err)
		}
		lead(t, r)
		acquire(t, r, 0)
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		bare(t, dir)
		for range 2 {
			r = open(t, Config{Dir: dir, PeerAddress: memnet.Address()})
			acquire(t, r, 1)
			if r.self != "n1" {
				t.Errorf("it goes by %s", r.self)
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestAnotherClusterAtTheOldAddress: a member of an earlier build has moved, and where it was
// runs another cluster's member of the same name, which had the same id.
func TestAnotherClusterAtTheOldAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			if _, err := os.Stat(cfg.Dir); err != nil {
				bareIdentity(t, cfg.Dir, cfg.NodeID)
			}
		})
		l := c.leader()
		c.same(l)
		cfg := c.stop(c.nodes[c.others(l)[0]])
		c.misses(l, cfg.NodeID)
		other := Config{Dir: t.TempDir(), PeerAddress: memnet.Address()}
		bareIdentity(t, other.Dir, cfg.NodeID)
		for _, address := range []string{other.PeerAddress, cfg.PeerAddress} { // it has its history before it is there
			other.PeerAddress, other.Store = address, nil
			r := open(t, other)
			defer r.Close()
			if address != cfg.PeerAddress {
				r.Close()
			}
		}
		cfg.PeerAddress = memnet.Address()
		cfg.Moved = map[string]string{cfg.NodeID: cfg.PeerAddress}
		n, err := c.tryStart(cfg)
		if err != nil {
			t.Fatalf("with --moved: %v", err)
		}
		c.stop(n)
		cfg.Moved = nil
		if _, err := c.leader().AddMember(cfg.NodeID, cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		if _, err := c.tryStart(cfg); err != nil {
			t.Errorf("where its cluster knows it: %v", err)
		}
	})
}

// bareIdentity makes a directory of a build before incarnations, without a history.
func bareIdentity(t *testing.T, dir, name string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, datadir.IdentityFile), fmt.Appendf(nil, `{"nodeId":%q}`, name), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// bare turns a directory into one of a build before incarnations, led by a lone
// node.
func bare(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			t.Fatal(err)
		}
	}
	bareIdentity(t, dir, "n1")
}

func TestNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, ok := range map[string]bool{"n1": true, "a.b-c_d@e": true, "": false, strings.Repeat("x", 65): false, "a#b": false, "a=b": false, "a,b": false} {
			if err := checkName(name); (err == nil) != ok {
				t.Errorf("%q: %v", name, err)
			}
		}
	})
}
