//go:build linux

package benchmarks

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// BenchmarkExpiryLag lets b.N leases with TTLs of 2 to 5 s expire, and reports how long after the
// TTL a client sees each expiry. No lease may expire early.
func BenchmarkExpiryLag(b *testing.B) {
	srv := process.StartServer(b, "--data-dir", b.TempDir())
	ctx, watcher := b.Context(), srv.Client()
	start, err := watcher.Admin().Status(ctx)
	if err != nil {
		b.Fatal(err)
	}
	type life struct {
		ttl            time.Duration
		asked, granted time.Time
	}
	var (
		mu     sync.Mutex
		leases = make(map[fence.Token]life, b.N)
		next   atomic.Int64
		group  sync.WaitGroup
	)
	for w := range 64 {
		c := srv.Client()
		group.Go(func() {
			random := rand.New(rand.NewPCG(2, uint64(w)))
			for n := next.Add(1); n <= int64(b.N); n = next.Add(1) {
				l := life{ttl: 2*time.Second + time.Duration(random.IntN(3000))*time.Millisecond, asked: time.Now()}
				lock, err := c.TryAcquire(ctx, fmt.Sprintf("expiry/%d", n), client.TTL(l.ttl), client.NoRenew())
				if err != nil {
					b.Error(err)
					return
				}
				l.granted = time.Now()
				mu.Lock()
				leases[lock.Token()] = l
				mu.Unlock()
			}
		})
	}
	type end struct {
		token fence.Token
		seen  time.Time
	}
	ends := make([]end, 0, b.N)
	for event, err := range watcher.Watch(ctx, "expiry/", start.Revision+1) {
		if err != nil {
			b.Fatal(err)
		}
		if event.Kind == client.EventEnded {
			ends = append(ends, end{event.Token, time.Now()})
		}
		if len(ends) == b.N || b.Failed() {
			break
		}
	}
	group.Wait()
	lags := make([]time.Duration, 0, b.N)
	for _, e := range ends {
		l := leases[e.token]
		if early := l.asked.Add(l.ttl).Sub(e.seen); early > 0 {
			b.Errorf("a lease of %v expired %v early", l.ttl, early)
		}
		lags = append(lags, e.seen.Sub(l.granted.Add(l.ttl)))
	}
	slices.Sort(lags)
	reportSpans(b, "lag", lags)
}

// reportSpans reports the median, 99th percentile and maximum of the sorted durations.
func reportSpans(b *testing.B, name string, spans []time.Duration) {
	b.ReportMetric(0, "ns/op")
	for what, at := range map[string]int{"p50": len(spans) / 2, "p99": len(spans) * 99 / 100, "max": len(spans) - 1} {
		b.ReportMetric(float64(spans[at].Microseconds())/1000, fmt.Sprintf("%s-%s-ms", name, what))
	}
}
