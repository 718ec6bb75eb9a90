package replica

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// TestMembersCannotExchangeAddresses checks that members that swap addresses fail to start. Raft
// never allows two members at one address, so the moves could not be recorded. If one uses a
// temporary address, all moves are recorded and it can then move to its final address.
func TestMembersCannotExchangeAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := []string{"n1", "n2", "n3"}
		for _, exchanging := range []int{2, 3} {
			c := newCluster(t, 3, nil)
			acquire(t, c.leader().Replica, 0)
			configs, moved := make(map[string]Config), make(map[string]string)
			for _, name := range names {
				cfg := c.stop(c.nodes[name])
				cfg.InitialCluster = nil
				configs[name] = cfg
			}
			for i, name := range names[:exchanging] {
				moved[name] = configs[names[(i+1)%exchanging]].PeerAddress
			}
			start := func(name string) error {
				cfg := configs[name]
				if moved[name] != "" {
					cfg.PeerAddress = moved[name]
				}
				cfg.Moved = moved
				_, err := c.tryStart(cfg)
				return err
			}
			for name := range moved {
				if err := start(name); err == nil || !strings.Contains(err.Error(), "swaps the peer addresses of "+strings.Join(names[:exchanging], ", ")+", which") {
					t.Fatalf("%s of %d: %v", name, exchanging, err)
				}
			}
			final := moved["n1"]
			moved["n1"] = memnet.Address()
			for _, name := range names {
				if err := start(name); err != nil {
					t.Fatal(err)
				}
			}
			recorded := func() {
				t.Helper()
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
			}
			recorded()
			cfg := c.stop(c.nodes["n1"])
			moved = map[string]string{"n1": final}
			c.waitUnreachable(c.leader(), "n1")
			if _, err := c.leader().AddMember("n1", final, ""); err != nil {
				t.Fatal(err)
			}
			cfg.PeerAddress, cfg.Moved = final, nil
			c.start(cfg)
			recorded()
			acquire(t, c.leader().Replica, 1)
		}
	})
}

// TestUnrecordedMoveIsLogged checks that a move that cannot be recorded is logged with the
// reason.
func TestUnrecordedMoveIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		wrong := map[string]string{"n1": memnet.Address(), "n2": memnet.Address(), "n3": memnet.Address()}
		c := newCluster(t, 3, func(cfg *Config) { cfg.Logger, cfg.Moved = zap.New(core), wrong })
		l := c.leader()
		if l.relocation.recordMoves(true) {
			t.Error("moves to unused addresses count as recorded")
		}
		for name, address := range wrong {
			if s, _ := peer.Find(l.configuration().Servers, name); string(s.Address) == address {
				t.Errorf("%s was recorded at %s", name, address)
			}
			if logged := logs.FilterMessageSnippet("a move has not been recorded").FilterField(zap.String("node", name)).All(); len(logged) == 0 || logged[0].ContextMap()["error"] != "the member is not responding at that address" {
				t.Errorf("log entries for %s: %v", name, logged)
			}
		}
	})
}
