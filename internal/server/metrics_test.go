package server

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// withMetrics enables a server's metrics port.
func withMetrics(c *Config) { c.MetricsAddress = "127.0.0.1:0" }

// scrape fetches a path from the metrics port, and returns the body and the status code.
func (r *rig) scrape(path string) (string, int) {
	r.t.Helper()
	scheme := "http://"
	if r.config.TLSCert != "" {
		scheme = "https://"
	}
	req, err := http.NewRequestWithContext(soon(r.t), http.MethodGet, scheme+r.MetricsAddr().String()+path, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	resp, err := r.client().Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	return string(text), resp.StatusCode
}

func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, durable(t.TempDir()), withMetrics)
		held := r.acquire("a", time.Hour)
		r.acquire("b", time.Minute)
		if _, err := r.locks().Acquire(soon(t), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute)}); err == nil {
			t.Fatal("granted twice")
		}
		p := multiplex(t, soon(t), r.conn)
		p.send(acquireOp(1, "a", true), acquireOp(2, "a", false))
		p.receive(1)
		r.checkWaiters("a", 1)
		text, _ := r.scrape("/metrics")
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
		p.send(releaseOp(3, held))
		p.receive(2)
		r.clock.Advance(2 * time.Minute)
		synctest.Wait()
		text, _ = r.scrape("/metrics")
		if !strings.Contains(text, "distlock_expiry_lag_seconds_count 2\n") || !strings.Contains(text, `distlock_lost_total{cause="expired",what="lease"} 2`+"\n") {
			t.Error("want both expiries to be counted")
		}
		if !strings.Contains(text, "distlock_wait_seconds_count 1\n") || strings.Contains(text, "distlock_fsync_seconds_count 0\n") ||
			strings.Contains(text, "distlock_commit_seconds_count 0\n") || strings.Contains(text, "distlock_batch_commands_count 0\n") {
			t.Error("waits, syncs, commits or batches are not counted")
		}
		if _, code := r.scrape("/debug/pprof/"); code != http.StatusNotFound {
			t.Errorf("profiles without Pprof: %d", code)
		}
	})
}

// TestPprof runs outside a synctest bubble, because profiling the process takes real time.
func TestPprof(t *testing.T) {
	r := start(t, overTCP, withMetrics, func(c *Config) { c.Pprof = true })
	for _, profile := range []string{"goroutine?debug=1", "heap", "trace?seconds=0.05", "profile?seconds=1"} {
		if text, code := r.scrape("/debug/pprof/" + profile); code != http.StatusOK || text == "" {
			t.Errorf("%s: status %d, %d bytes", profile, code, len(text))
		}
	}
	if _, err := New(Config{Address: "127.0.0.1", InMemory: true, MetricsAddress: r.MetricsAddr().String()}); err == nil {
		t.Error("two servers on one metrics address")
	}
}
