package server_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/server/metrics"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/lease"
)

// TestHTTPConnectionLimit checks that the limit derives from MaxConnections and appears in usage.
func TestHTTPConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP, func(c *server.Config) { c.MaxConnections = 8 })
		if list := r.Usage(); !slices.Contains(list, metrics.Limit{Of: "HTTP connections", Used: 0, Most: 8}) {
			t.Errorf("%+v", list)
		}
	})
}

func TestReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP, rig.Durable(t.TempDir()))
		<-r.Manager().Ready()
		if got := r.DoHTTP(rig.Soon(t), "/readyz", ""); got.Code != 200 || got.Body != "ready\n" {
			t.Errorf("%+v", got)
		}
		if got := r.DoHTTP(rig.Soon(t), "/livez", ""); got.Code != 200 {
			t.Errorf("%+v", got)
		}
		r.Draining().Store(true)
		if got := r.DoHTTP(rig.Soon(t), "/v1/locks/acquire", `{"names":["a"],"ttl":"1m"}`); got.Code != 503 || got.Reason() != "STOPPING" {
			t.Errorf("a call while stopping: %+v", got)
		}
		if got := r.DoHTTP(rig.Soon(t), "/v1/locks/watch", ""); got.Code != 200 || !strings.Contains(got.Body, `"reason":"STOPPING"`) {
			t.Errorf("a watch while stopping: %+v", got) // browsers do not reconnect after any other status
		}
		if got := r.DoHTTP(rig.Soon(t), "/readyz", ""); got.Code != 503 || !strings.Contains(got.Body, "shutting down") {
			t.Errorf("while stopping: %+v", got)
		}
	})
}

// blockingCloseLog is a log whose Close signals that it was called, and then waits to be released.
type blockingCloseLog struct {
	lease.Log
	called, proceed chan struct{}
}

func (c blockingCloseLog) Close() error {
	close(c.called)
	<-c.proceed
	return c.Log.Close()
}

// TestHTTPReportsShutdownUntilExit checks that HTTP keeps reporting the shutdown to the very end, even
// with an open watch, so that a load balancer does not mistake it for a crash.
func TestHTTPReportsShutdownUntilExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, rig.WithHTTP, rig.WithMetrics)
		events, err := r.Client().Get("http://" + r.HTTPAddr().String() + "/v1/locks/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer events.Body.Close()
		log := blockingCloseLog{r.Log(), make(chan struct{}), make(chan struct{})}
		r.SetLog(log)
		resume := sync.OnceFunc(func() { close(log.proceed) })
		defer resume()
		stopped := make(chan error, 1)
		go func() { stopped <- r.Stop() }()
		<-log.called
		if got := r.DoHTTP(rig.Soon(t), "/readyz", ""); got.Code != 503 || !strings.Contains(got.Body, "shutting down") {
			t.Errorf("%+v", got)
		}
		if got := r.DoHTTP(rig.Soon(t), "/v1/locks/list", ""); got.Code != 503 || got.Reason() != "STOPPING" {
			t.Errorf("a call: %+v", got)
		}
		if text, code := r.Scrape("/readyz"); code != 503 {
			t.Errorf("on the metrics port: %d %s", code, text)
		}
		if text, code := r.Scrape("/metrics"); code != 200 {
			t.Errorf("metrics: %d %s", code, text)
		}
		resume()
		if err := <-stopped; err != nil {
			t.Fatal(err)
		}
		if got := r.DoHTTP(rig.Soon(t), "/readyz", ""); got.Code != 0 {
			t.Errorf("after it has stopped: %+v", got)
		}
	})
}

// TestDefaultHTTPAddressInUse checks that the server then starts without HTTP and logs a warning. An
// explicitly configured address must be free.
func TestDefaultHTTPAddressInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := rig.Start(t, rig.WithHTTP)
		taken := first.HTTPAddr().String()
		core, logged := observer.New(zapcore.WarnLevel)
		second := rig.Start(t, func(c *server.Config) { c.HTTPAddress, c.HTTPOptional, c.Logger = taken, true, zap.New(core) })
		second.Acquire("a", time.Minute)
		if second.HTTPAddr() != nil || logged.Len() != 1 || !strings.Contains(logged.All()[0].Message, "--http-address") {
			t.Errorf("%v, and %v is logged", second.HTTPAddr(), logged.All())
		}
		cfg := rig.InMemory()
		cfg.HTTPAddress = taken
		s, err := server.New(cfg)
		if err == nil {
			s.Close()
			t.Fatal("two servers listen on the same address")
		}
		if !strings.Contains(err.Error(), taken) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%v", err)
		}
	})
}
