//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

// sample is one acquire and release.
type sample struct {
	at   time.Time
	took time.Duration
}

// BenchmarkManyLocks holds b.N locks, and reports the server's memory, how long others take
// during a snapshot and between two, and when the first grant comes after kill -9.
func BenchmarkManyLocks(b *testing.B) {
	s := startServer(b, "--data-dir", b.TempDir(), "--snapshot-mib", "1", "--log-level", "debug", "--run-async")
	s.hold(b.N, time.Hour)
	b.ReportMetric(float64(s.memory()>>20), "MiB")
	w := s.watch(8)
	var inside, outside []time.Duration
	for min(len(inside), len(outside)) < 100 {
		time.Sleep(500 * time.Millisecond)
		inside, outside = w.split(s.snapshots())
	}
	w.stop()
	reportSpans(b, "during-snapshot", inside)
	reportSpans(b, "between", outside)

	s.kill()
	began := time.Now()
	s.spawn()
	if _, err := patientClient(b, s.address).Acquire(b.Context(), "first"); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(time.Since(began).Milliseconds()), "ms-until-first-grant")
}

// BenchmarkMassExpiry lets b.N leases end at once, and reports how long that takes, and how
// long others take before it and meanwhile.
func BenchmarkMassExpiry(b *testing.B) {
	s := startServer(b, "--data-dir", b.TempDir(), "--run-async")
	c := patientClient(b, s.address)
	locks := func() int {
		st, err := c.Admin().Status(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		return int(st.Locks)
	}
	s.hold(b.N, 6*time.Second+time.Duration(b.N/5_000)*time.Second)
	w := s.watch(8)
	time.Sleep(2 * time.Second)
	w.stop()
	_, before := w.split(nil)
	reportSpans(b, "before", before)
	s.stop(syscall.SIGTERM)
	s.start() // from now on all have the same deadline
	w = s.watch(8)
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

// hold takes n locks and does not renew them.
func (s *server) hold(n int, ttl time.Duration) {
	s.t.Helper()
	var next atomic.Int64
	var group sync.WaitGroup
	for range 4 {
		c := patientClient(s.t, s.address)
		for range 256 {
			group.Add(1)
			go func() {
				defer group.Done()
				for {
					i := int(next.Add(1)) - 1
					if i >= n {
						return
					}
					if _, err := c.Acquire(s.t.Context(), fmt.Sprint("held/", i), client.TTL(ttl), client.NoRenew()); err != nil {
						s.t.Errorf("lock %d: %v", i, err)
						return
					}
				}
			}()
		}
	}
	group.Wait()
}

// watcher measures pairs of acquire and release with several workers.
type watcher struct {
	cancel  context.CancelFunc
	group   sync.WaitGroup
	mu      sync.Mutex
	samples []sample
}

func (s *server) watch(workers int) *watcher {
	s.t.Helper()
	w := &watcher{}
	ctx, cancel := context.WithCancel(s.t.Context())
	w.cancel = cancel
	for n := range workers {
		c := patientClient(s.t, s.address)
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

func (w *watcher) stop() {
	w.cancel()
	w.group.Wait()
}

// split separates the samples that overlap any of the spans.
func (w *watcher) split(spans [][2]time.Time) (inside, outside []time.Duration) {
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

var stampOfLog = regexp.MustCompile(`^(\S+) DEBUG raft (starting snapshot|snapshot complete)`)

// snapshots returns the spans in which the server took a snapshot. Its log has
// whole seconds only, so that the spans are wider.
func (s *server) snapshots() (spans [][2]time.Time) {
	var from time.Time
	for line := range strings.Lines(s.logs()) {
		m := stampOfLog.FindStringSubmatch(line)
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

// memory is the server's resident memory.
func (s *server) memory() int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.cmd.Process.Pid))
	if err != nil {
		return 0
	}
	pages, _ := strconv.Atoi(strings.Fields(string(text))[1])
	return pages * os.Getpagesize()
}
