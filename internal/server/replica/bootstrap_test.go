package replica

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
)

// TestAddedNodeDoesNotBootstrap checks that a node that was added to a cluster, but has not
// received its log yet, does not start its own history when run without --join.
func TestAddedNodeDoesNotBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		first := c.leader()
		eventually(t, "an id", func() bool { return first.ClusterID() != "" })
		n2 := c.start(Config{NodeID: "n2", PeerAddress: memnet.Address(), Join: true})
		if err := n2.Joined(first.ClusterID()); err != nil { // the node learns that it was added, although the leader cannot reach it
			t.Fatal(err)
		}
		cfg := c.stop(n2)
		cfg.Join = false
		again, err := c.tryStart(cfg)
		if err != nil {
			return // the start was rejected with an explanation
		}
		time.Sleep(3 * time.Second)
		if again.reportedState().Leader {
			t.Fatalf("n2 leads its own history as cluster %s", again.ClusterID())
		}
	})
}

// TestKilledInBootstrap checks recovery from a crash during the first start, after the term was
// stored but before the first entry was.
func TestKilledInBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "data")
		cfg := Config{Dir: dir, NodeID: "n1", Join: true, Store: lease.NewStore(0), SegmentSize: 1 << 20}
		r, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.disk.WriteTerm(1); err != nil {
			t.Fatal(err)
		}
		r.Close()
		cfg.Join, cfg.Store = false, lease.NewStore(0)
		r, err = Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		waitLeader(t, r)
	})
}

// breakingLog is a log store that breaks on the nth call to LastIndex.
type breakingLog struct {
	raft.LogStore
	wal io.Closer
	in  int
}

func (f *breakingLog) LastIndex() (uint64, error) {
	last, err := f.LogStore.LastIndex()
	if f.in--; f.in == 0 {
		f.wal.Close()
	}
	return last, err
}

// TestFailedWriteInBootstrap checks that a first start reports any failed write.
func TestFailedWriteInBootstrap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for in := 1; in <= 3; in++ {
			returned := make(chan error, 1)
			go func() {
				var err error
				defer func() { returned <- err }() // also when the goroutine exits early
				var r *Replica
				r, err = Open(Config{
					Dir: filepath.Join(t.TempDir(), "data"), NodeID: "n1", Store: lease.NewStore(0), SegmentSize: 1 << 20,
					WrapLog: func(l raft.LogStore) raft.LogStore { return &breakingLog{l, l.(io.Closer), in} },
				})
				if err == nil {
					r.Close()
				}
			}()
			if err := <-returned; err == nil {
				t.Errorf("the store broke at call %d, but Open returned no error", in)
			}
		}
	})
}

// TestInitialClusterIsPersisted starts a node as one of three, then restarts it without the list
// or as the only member. It must not bootstrap alone, because the others may rely on its vote.
func TestInitialClusterIsPersisted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		list := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
		begin := func(id string) *node {
			return c.start(Config{NodeID: id, PeerAddress: list[id], InitialCluster: list})
		}
		n2 := begin("n2")
		usual := c.stop(n2)
		for _, row := range []struct {
			change func(*Config)
			want   string
		}{
			{func(cfg *Config) { cfg.InitialCluster = map[string]string{"n2": list["n2"]} }, "previously with --initial-cluster " + formatList(list)},
			{func(cfg *Config) { cfg.InitialCluster, cfg.PeerAddress = nil, memnet.Address() }, "that has not formed yet"},
			{func(cfg *Config) { cfg.InitialCluster, cfg.PeerAddress = nil, "" }, "start the member with --peer-address " + list["n2"]},
		} {
			cfg := usual
			row.change(&cfg)
			if _, err := c.tryStart(cfg); err == nil || !strings.Contains(err.Error(), row.want) {
				t.Errorf("%v, want %q", err, row.want)
			}
		}
		cfg := usual
		cfg.InitialCluster = nil
		c.start(cfg)
		begin("n1")
		begin("n3")
		c.leader()
		for _, id := range []string{"n1", "n2", "n3"} {
			n := c.nodes[id]
			eventually(t, "no list in the directory of "+id, func() bool {
				return n.dir.identity().Begun && n.dir.identity().List == nil
			})
		}
	})
}

// TestBootstrapToleratesJoiningNode covers a member that lost its directory and is started with
// --join. A node that is waiting to form its cluster must keep waiting, because it may still
// reach the third member.
func TestBootstrapToleratesJoiningNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		list := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
		c.start(Config{NodeID: "n1", PeerAddress: list["n1"], Join: true})
		n3 := c.start(Config{NodeID: "n3", PeerAddress: list["n3"], InitialCluster: list})
		for range 3 {
			ids, missing, err := n3.bootstrap.gather(list)
			if err != nil || len(ids) != 1 || len(missing) != 2 || !strings.Contains(missing[0], "was started with --join") {
				t.Errorf("%v, missing %q: %v", ids, missing, err)
			}
		}
		if err := n3.Err(); err != nil {
			t.Error(err)
		}
	})
}
