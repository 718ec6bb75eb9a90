package metrics

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// latencies is a histogram with one label. Prometheus' own takes each value alone,
// which costs too much for the operations on streams.
type latencies struct {
	desc *prometheus.Desc
	mu   sync.Mutex
	by   map[string]*latency
}

type latency struct {
	buckets [len(latencyBounds) + 1]uint64 // the last one is for what took longer
	sum     time.Duration
}

var latencyBounds = [...]time.Duration{
	100 * time.Microsecond, 300 * time.Microsecond, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond,
	30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second,
}

func newLatencies(desc *prometheus.Desc) *latencies {
	return &latencies{desc: desc, by: make(map[string]*latency)}
}

// add adds n values.
func (l *latencies) add(label string, took time.Duration, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	of := l.by[label]
	if of == nil {
		of = &latency{}
		l.by[label] = of
	}
	bucket, _ := slices.BinarySearch(latencyBounds[:], took)
	of.buckets[bucket] += uint64(n)
	of.sum += took * time.Duration(n)
}

// Describe implements prometheus.Collector.
func (l *latencies) Describe(out chan<- *prometheus.Desc) { out <- l.desc }

// Collect implements prometheus.Collector.
func (l *latencies) Collect(out chan<- prometheus.Metric) {
	for label, of := range l.copied() {
		upTo, count := make(map[float64]uint64), uint64(0)
		for i, bound := range latencyBounds {
			count += of.buckets[i]
			upTo[bound.Seconds()] = count
		}
		count += of.buckets[len(latencyBounds)]
		out <- prometheus.MustNewConstHistogram(l.desc, count, of.sum.Seconds(), upTo, label)
	}
}

// copied returns the histograms as they are now: nobody waits for a scrape.
func (l *latencies) copied() map[string]latency {
	l.mu.Lock()
	defer l.mu.Unlock()
	by := make(map[string]latency, len(l.by))
	for label, of := range l.by {
		by[label] = *of
	}
	return by
}
