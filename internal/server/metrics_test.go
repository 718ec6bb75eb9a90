package server_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.Durable(t.TempDir()), rig.WithMetrics)
		held := r.Acquire("a", time.Hour)
		r.Acquire("b", time.Minute)
		if _, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute)}); err == nil {
			t.Fatal("granted twice")
		}
		p := rig.Multiplex(t, rig.Soon(t), r.Conn)
		p.SendAll(rig.AcquireOp(1, "a", true), rig.AcquireOp(2, "a", false))
		p.Receive(1)
		r.CheckWaiters("a", 1)
		text, _ := r.Scrape("/metrics")
		for _, line := range []string{
			"distlock_grants_total 2", "distlock_leases 3", "distlock_locks 2", "distlock_holds 2", "distlock_waiters 1",
			"distlock_leader 1", `distlock_refused_total{reason="LOCK_HELD"} 2`, `distlock_build_info{version="test"} 1`,
			`distlock_connections_total{by="plaintext"} 1`, `distlock_connections_total{by="tls"} 0`,
			"distlock_wait_seconds_count 0", "distlock_expiry_lag_seconds_count 0",
		} {
			if !strings.Contains(text, line+"\n") {
				t.Errorf("no line %q", line)
			}
		}
		p.SendAll(rig.ReleaseOp(3, held))
		p.Receive(2)
		r.Clock.Advance(2 * time.Minute)
		synctest.Wait()
		text, _ = r.Scrape("/metrics")
		if !strings.Contains(text, "distlock_expiry_lag_seconds_count 2\n") || !strings.Contains(text, `distlock_lost_total{cause="expired",what="lease"} 2`+"\n") {
			t.Error("want both expiries to be counted")
		}
		if !strings.Contains(text, "distlock_wait_seconds_count 1\n") || strings.Contains(text, "distlock_fsync_seconds_count 0\n") ||
			strings.Contains(text, "distlock_commit_seconds_count 0\n") || strings.Contains(text, "distlock_batch_commands_count 0\n") {
			t.Error("waits, syncs, commits or batches are not counted")
		}
		text, _ = r.Scrape("/metrics?console")
		hasBoth := strings.Contains(text, "distlock_fsync_seconds_sum") && strings.Contains(text, "distlock_commit_seconds_sum")
		if !hasBoth || strings.Contains(text, "distlock_locks") {
			t.Errorf("the console's metrics are %.300q, want only the commit and sync times", text)
		}
		if _, code := r.Scrape("/debug/pprof/"); code != http.StatusNotFound {
			t.Errorf("profiles without Pprof: %d", code)
		}
	})
}

// TestPprof runs outside a synctest bubble, because profiling the process takes real time.
func TestPprof(t *testing.T) {
	r := rig.Start(t, rig.OverTCP, rig.WithMetrics, func(c *server.Config) { c.Pprof = true })
	for _, profile := range []string{"goroutine?debug=1", "heap", "trace?seconds=0.05", "profile?seconds=1"} {
		if text, code := r.Scrape("/debug/pprof/" + profile); code != http.StatusOK || text == "" {
			t.Errorf("%s: status %d, %d bytes", profile, code, len(text))
		}
	}
	if _, err := server.New(server.Config{Address: "127.0.0.1", InMemory: true, MetricsAddress: r.MetricsAddr().String()}); err == nil {
		t.Error("two servers on one metrics address")
	}
}
