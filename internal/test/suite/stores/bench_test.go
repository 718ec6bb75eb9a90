package stores

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/distlock/distlock/internal/cli/bench"
	"github.com/distlock/distlock/internal/test/suite/stores/servers"
)

// TestBenchBeside checks that `distlock bench --beside` acquires and releases locks in a real Redis and a
// real etcd, and leaves nothing behind even if it is interrupted.
func TestBenchBeside(t *testing.T) {
	store, err := servers.Redis(true)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Stop()
	etcd, err := servers.Etcd()
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Stop()
	keys := redis.NewClient(&redis.Options{Addr: store.DSN})
	defer keys.Close()
	peers := []struct {
		bench.Peer
		what string
		left func() int // counts the remaining keys and leases
	}{
		{bench.Peer{Kind: "redis", Address: store.DSN}, "Redis, fsync always", func() int {
			n, err := keys.DBSize(t.Context()).Result()
			if err != nil {
				t.Fatal(err)
			}
			return int(n)
		}},
		{bench.Peer{Kind: "etcd", Address: etcd.DSN}, "etcd", func() int {
			all := `{"key": "AA==", "range_end": "AA=="}`
			return len(callEtcd(t, etcd.DSN, "/v3/kv/range", all).KVs) + len(callEtcd(t, etcd.DSN, "/v3/lease/leases", "{}").Leases)
		}},
	}
	cfg := bench.Config{Endpoint: serve(t), Mode: bench.Uncontended, Workers: 8, Connections: 2, Duration: 500 * time.Millisecond, Timeout: 10 * time.Second}
	for _, p := range peers {
		cfg.Beside = append(cfg.Beside, p.Peer)
	}
	for _, mode := range []string{bench.Uncontended, bench.Handoff} {
		cfg.Mode = mode
		results, err := bench.Run(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range peers {
			r := results[1+i]
			if r.What != p.what || r.Peer != p.String() || r.Operations == 0 || r.OfDistlock <= 0 || r.P99Micros < r.P50Micros {
				t.Errorf("%s: %+v", mode, r)
			}
			if n := p.left(); n != 0 {
				t.Errorf("%s: %s has %d keys and leases left", mode, p, n)
			}
		}
	}
	cfg.Mode, cfg.Duration, cfg.Workers = bench.Uncontended, 5*time.Second, 1000 // one second per turn
	for _, p := range peers {
		cfg.Beside = []bench.Peer{p.Peer}
		ctx, interrupt := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			_, err := bench.Run(ctx, cfg)
			ended <- err
		}()
		for p.left() <= 2 && len(ended) == 0 { // wait for the workers; the initial probe lock creates one or two
		}
		interrupt()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", p, err)
		}
		if n := p.left(); n != 0 {
			t.Errorf("%s has %d keys and leases left by an interrupted run", p, n)
		}
	}
}

// callEtcd calls etcd's JSON API.
func callEtcd(t *testing.T, address, path, request string) (answer struct{ KVs, Leases []any }) {
	t.Helper()
	resp, err := http.Post("http://"+address+path, "application/json", strings.NewReader(request))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, json.Unmarshal(text, &answer)); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s %s %v", path, resp.Status, text, err)
	}
	return answer
}
