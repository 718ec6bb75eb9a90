//go:build linux

package benchmarks

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// sample is the timing of one acquire/release pair.
type sample struct {
	at   time.Time
	took time.Duration
}

// BenchmarkManyLocks holds b.N locks. It reports the server's memory, other clients' latency during
// and between snapshots, and the time to the first grant after kill -9.
func BenchmarkManyLocks(b *testing.B) {
	s := process.StartServer(b, "--data-dir", b.TempDir(), "--snapshot-mib", "1", "--log-level", "debug", "--run-async")
	acquireMany(s, b.N, time.Hour)
	b.ReportMetric(float64(s.Memory()>>20), "MiB")
	w := startProbe(s, 8)
	var inside, outside []time.Duration
	for min(len(inside), len(outside)) < 100 {
		time.Sleep(500 * time.Millisecond)
		inside, outside = w.split(snapshotsOf(s))
	}
	w.stop()
	reportSpans(b, "during-snapshot", inside)
	reportSpans(b, "between", outside)

	s.Kill()
	began := time.Now()
	s.Spawn()
	if _, err := process.UntimedClient(b, s.Address).Acquire(b.Context(), "first"); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(time.Since(began).Milliseconds()), "ms-until-first-grant")
}

// BenchmarkMassExpiry lets b.N leases expire simultaneously. It reports how long that takes, and
// other clients' latency before and during the expiry.
func BenchmarkMassExpiry(b *testing.B) {
	s := process.StartServer(b, "--data-dir", b.TempDir(), "--run-async")
	c := process.UntimedClient(b, s.Address)
	locks := func() int {
		st, err := c.Admin().Status(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		return int(st.Locks)
	}
	acquireMany(s, b.N, 6*time.Second+time.Duration(b.N/5_000)*time.Second)
	w := startProbe(s, 8)
	time.Sleep(2 * time.Second)
	w.stop()
	_, before := w.split(nil)
	reportSpans(b, "before", before)
	s.Stop(syscall.SIGTERM)
	s.Start() // the restart gives all leases the same deadline
	w = startProbe(s, 8)
	for locks() >= b.N {
		time.Sleep(10 * time.Millisecond)
	}
	first := time.Now()
	for locks() > 100 {
		time.Sleep(10 * time.Millisecond)
	}
	last := time.Now()
	w.stop()
	during, _ := w.split([][2]time.Time{{first.Add(-10 * time.Millisecond), last}})
	reportSpans(b, "meanwhile", during)
	b.ReportMetric(last.Sub(first).Seconds(), "s-until-all-ended")
}

// acquireMany acquires n locks and does not renew them.
func acquireMany(s *process.Server, n int, ttl time.Duration) {
	s.T.Helper()
	var next atomic.Int64
	var group sync.WaitGroup
	for range 4 {
		c := process.UntimedClient(s.T, s.Address)
		for range 256 {
			group.Add(1)
			go func() {
				defer group.Done()
				for {
					i := int(next.Add(1)) - 1
					if i >= n {
						return
					}
					if _, err := c.Acquire(s.T.Context(), fmt.Sprint("held/", i), client.TTL(ttl), client.NoRenew()); err != nil {
						s.T.Errorf("lock %d: %v", i, err)
						return
					}
				}
			}()
		}
	}
	group.Wait()
}

// latencyProbe times acquire/release pairs from several workers.
type latencyProbe struct {
	cancel  context.CancelFunc
	group   sync.WaitGroup
	mu      sync.Mutex
	samples []sample
}

func startProbe(s *process.Server, workers int) *latencyProbe {
	s.T.Helper()
	w := &latencyProbe{}
	ctx, cancel := context.WithCancel(s.T.Context())
	w.cancel = cancel
	for n := range workers {
		c := process.UntimedClient(s.T, s.Address)
		w.group.Add(1)
		go func() {
			defer w.group.Done()
			for ctx.Err() == nil {
				at := time.Now()
				lock, err := c.Acquire(ctx, fmt.Sprintf("worker/%d", n), client.TTL(time.Minute))
				if err != nil {
					continue
				}
				lock.Release(context.WithoutCancel(ctx))
				w.mu.Lock()
				w.samples = append(w.samples, sample{at, time.Since(at)})
				w.mu.Unlock()
				time.Sleep(2 * time.Millisecond)
			}
		}()
	}
	return w
}

func (w *latencyProbe) stop() {
	w.cancel()
	w.group.Wait()
}

// split returns the sorted latencies of the samples that do and do not overlap any of the spans.
func (w *latencyProbe) split(spans [][2]time.Time) (inside, outside []time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range w.samples {
		in := false
		for _, s := range spans {
			in = in || x.at.Before(s[1]) && x.at.Add(x.took).After(s[0])
		}
		if in {
			inside = append(inside, x.took)
		} else {
			outside = append(outside, x.took)
		}
	}
	slices.Sort(inside)
	slices.Sort(outside)
	return inside, outside
}

var snapshotLogLine = regexp.MustCompile(`^(\S+) DEBUG raft (starting snapshot|snapshot complete)`)

// snapshotsOf returns the time spans in which the server took a snapshot. They are rounded outward,
// because log timestamps have a resolution of one second.
func snapshotsOf(s *process.Server) (spans [][2]time.Time) {
	var from time.Time
	for line := range strings.Lines(s.Logs()) {
		m := snapshotLogLine.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		at, err := time.Parse(time.RFC3339, m[1])
		switch {
		case err != nil:
		case m[2] == "starting snapshot":
			from = at
		case !from.IsZero():
			spans = append(spans, [2]time.Time{from, at.Add(time.Second)})
			from = time.Time{}
		}
	}
	sort.Slice(spans, func(i, j int) bool { return spans[i][0].Before(spans[j][0]) })
	return spans
}
