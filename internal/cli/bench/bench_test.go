package bench

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/memnet"

	"google.golang.org/grpc"
)

// slowConn delays each write. Otherwise a synctest bubble's clock would never advance while
// operations are running.
type slowConn struct{ net.Conn }

func (s slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return s.Conn.Write(b)
}

func dialSlow(ctx context.Context, address string) (net.Conn, error) {
	conn, err := memnet.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return slowConn{conn}, nil
}

// TestModes briefly runs each mode against an in-process server.
func TestModes(t *testing.T) { synctest.Test(t, modes) }

func modes(t *testing.T) {
	before := http.DefaultClient // reads the metrics
	http.DefaultClient = &http.Client{Transport: &http.Transport{DialContext: memnet.DialContext, DisableKeepAlives: true}}
	defer func() { http.DefaultClient = before }()
	l, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := server.New(server.Config{Listener: l, InMemory: true})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	var collections atomic.Int64
	shown, err := memnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	metrics := &httptest.Server{Listener: shown, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/debug/pprof/heap" && r.FormValue("gc") == "1" {
			collections.Add(1)
			return
		}
		if r.URL.Path == "/guarded" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		n := collections.Load()
		fmt.Fprintf(w, "# HELP x\nprocess_cpu_seconds_total 1.5\nprocess_resident_memory_bytes 2e+06\ngo_gc_heap_live_bytes %d\ngo_gc_duration_seconds_count %d\n", n*1000, n)
	})}}
	metrics.Start()
	defer metrics.Close()
	base := Config{
		Endpoint: l.Addr().String(), Workers: 4, Connections: 3, Duration: 200 * time.Millisecond,
		Leases: 50, TTL: 10 * time.Second, Every: time.Second, Metrics: metrics.URL,
		Dial: dialSlow, Options: []client.Option{client.WithDialOptions(grpc.WithContextDialer(dialSlow))},
	}
	for name, set := range map[string]func(*Config){
		"uncontended": func(c *Config) { c.Mode = Uncontended },
		"unary":       func(c *Config) { c.Mode, c.Unary = Uncontended, true },
		"pipelined":   func(c *Config) { c.Mode, c.Pipeline = Uncontended, 40 },
		"handoff":     func(c *Config) { c.Mode = Handoff },
		"keepalive":   func(c *Config) { c.Mode = KeepAlive },
		"one lease":   func(c *Config) { c.Mode, c.Leases = KeepAlive, 1 }, // two connections have none
		"expiry":      func(c *Config) { c.Mode = Expiry },
	} {
		cfg := base
		set(&cfg)
		results, err := Run(ctx, cfg)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		r := results[0]
		if r.Operations == 0 || r.PerSecond <= 0 || r.P99Micros < r.P50Micros || r.MaxMicros < r.P99Micros || r.ServerResidentBytes != 2e6 || r.Early != 0 {
			t.Errorf("%s: %+v", name, r)
		}
		if name == "handoff" && r.Fairness <= 0 {
			t.Errorf("%s: %+v", name, r)
		}
		if name == "keepalive" && (len(results) != 2 || r.ServerHeapBytesPerLease != 1000/50) {
			t.Errorf("%s: %+v", name, results)
		}
	}
	guarded := base
	guarded.Mode, guarded.Metrics = Uncontended, metrics.URL+"/guarded"
	if _, err := Run(ctx, guarded); err == nil || !strings.Contains(err.Error(), "403 Forbidden") || !strings.Contains(err.Error(), "--metrics-address") {
		t.Errorf("metrics that a policy guards: %v", err)
	}
	// Heap use per lease is unknown unless a collection ran after the leases were created.
	if n := heapPerItem(10, usage{collections: 1}, usage{collections: 2, live: 500}, usage{collections: 2, live: 500}); n != 0 {
		t.Errorf("got %v bytes per lease without a collection, want 0", n)
	}
	if _, err := Run(ctx, Config{Endpoint: base.Endpoint, Options: base.Options, Mode: "?"}); err == nil || !strings.Contains(err.Error(), "unknown mode") {
		t.Errorf("an unknown mode: %v", err)
	}
	if _, err := Run(ctx, Config{Endpoint: base.Endpoint, Options: base.Options, Mode: Handoff, Connections: 1, Echo: []string{"/nonexistent"}}); err == nil || !strings.Contains(err.Error(), "nonexistent") {
		t.Errorf("an echo that cannot be started: %v", err)
	}
}

// TestStreamModesThroughFollower runs the modes that normally use raw streams, which only the leader serves.
func TestStreamModesThroughFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var servers sync.WaitGroup
		defer servers.Wait()
		defer stop()
		leader, follower := memnet.Address(), memnet.Address()
		for address, cfg := range map[string]server.Config{leader: {NodeID: "n1"}, follower: {NodeID: "n2", Join: leader, Learner: true}} {
			cfg.Listener, _ = memnet.Listen("tcp", address)
			cfg.DataDir, cfg.PeerAddress, cfg.Listen, cfg.Dial = t.TempDir(), memnet.Address(), memnet.Listen, memnet.DialContext
			s, err := server.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			servers.Go(func() { s.Run(ctx) })
		}
		time.Sleep(5 * time.Second)
		for mode, pipeline := range map[string]int{Uncontended: 8, KeepAlive: 0, Expiry: 0} {
			results, err := Run(ctx, Config{
				Endpoint: follower, Mode: mode, Pipeline: pipeline, Connections: 2, Duration: 50 * time.Millisecond, Leases: 10, TTL: time.Minute, Every: time.Second,
				Dial: dialSlow, Options: []client.Option{client.WithDialOptions(grpc.WithContextDialer(dialSlow))},
			})
			if err != nil || results[0].Operations == 0 || results[0].Early != 0 {
				t.Errorf("%s: results = %+v, %v", mode, results, err)
			}
		}
	})
}
