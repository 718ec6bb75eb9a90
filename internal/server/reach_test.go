package server_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/rig"
)

// TestFollowersReportAnUnreachableLeader blocks only new connections, as a stateful firewall does.
func TestFollowersReportAnUnreachableLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var blocked atomic.Value
		core, logs := observer.New(zap.InfoLevel)
		all := rig.StartThree(t, func(c *server.Config) {
			c.Logger = zap.New(core)
			c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if blocked.Load() == address {
					return nil, syscall.ECONNREFUSED
				}
				return memnet.DialContext(ctx, network, address)
			}
		})
		leader := all.Leader().Config
		check := func(trouble, reachable string) {
			t.Helper()
			for _, m := range all[1].Status().GetMembers() {
				if m.GetLeader() && m.GetTrouble() != trouble {
					t.Errorf("the follower's trouble with the leader = %q, want %q", m.GetTrouble(), trouble)
				}
			}
			want := `distlock_peer_reachable{member="` + leader.NodeID + `"} ` + reachable
			if text, _ := all[1].Scrape("/metrics"); !strings.Contains(text, want) {
				t.Errorf("the follower's metrics lack %s", want)
			}
		}
		check("", "1")
		blocked.Store(leader.PeerAddress)
		time.Sleep(time.Minute)
		check("connection refused", "0")
		blocked.Store("")
		check("", "0") // the status tests again, so that doctor shows a repair at once
		time.Sleep(time.Minute)
		check("", "1")
		for _, text := range []string{"cannot reach the leader", "can reach a member again"} {
			if got := logs.FilterMessageSnippet(text).Len(); got != 2 {
				t.Errorf("%q was logged %d times, want once by each follower", text, got)
			}
		}
	})
}
