package metrics

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// latencies is a histogram with one label that can record many equal values in one call. The
// Prometheus histogram records values one at a time, which is too slow for stream operations.
type latencies struct {
	desc    *prometheus.Desc
	mu      sync.Mutex
	byLabel map[string]*latency
}

type latency struct {
	buckets [len(latencyBounds) + 1]uint64 // the last bucket is for overflow
	sum     time.Duration
}

var latencyBounds = [...]time.Duration{
	100 * time.Microsecond, 300 * time.Microsecond, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond,
	30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second,
}

func newLatencies(desc *prometheus.Desc) *latencies {
	return &latencies{desc: desc, byLabel: make(map[string]*latency)}
}

// add records the same duration n times.
func (l *latencies) add(label string, took time.Duration, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.byLabel[label]
	if h == nil {
		h = &latency{}
		l.byLabel[label] = h
	}
	bucket, _ := slices.BinarySearch(latencyBounds[:], took)
	h.buckets[bucket] += uint64(n)
	h.sum += took * time.Duration(n)
}

// Describe implements prometheus.Collector.
func (l *latencies) Describe(out chan<- *prometheus.Desc) { out <- l.desc }

// Collect implements prometheus.Collector.
func (l *latencies) Collect(out chan<- prometheus.Metric) {
	for label, h := range l.snapshot() {
		upTo, count := make(map[float64]uint64), uint64(0)
		for i, bound := range latencyBounds {
			count += h.buckets[i]
			upTo[bound.Seconds()] = count
		}
		count += h.buckets[len(latencyBounds)]
		out <- prometheus.MustNewConstHistogram(l.desc, count, h.sum.Seconds(), upTo, label)
	}
}

// snapshot copies the histograms, so that a scrape does not block add.
func (l *latencies) snapshot() map[string]latency {
	l.mu.Lock()
	defer l.mu.Unlock()
	by := make(map[string]latency, len(l.byLabel))
	for label, h := range l.byLabel {
		by[label] = *h
	}
	return by
}
