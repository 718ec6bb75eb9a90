package metrics

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/distlock/distlock/internal/division"
)

// OtherGroup is the group label of the locks that match no prefix.
const OtherGroup = "other"

// Group is the current state of a group of locks.
type Group struct {
	Holds, Waiters         int
	OldestHold, OldestWait time.Duration
	LastRelease            int64 // nanoseconds since 1970; 0 if none is known
	LastSuccess            int64 // likewise
	Workers, Unowned       int
	Failing                map[division.Failure]int
	IsExpected             bool
}

// groupBuckets span from a short critical section to a job that takes a day.
var groupBuckets = []float64{0.001, 0.01, 0.1, 1, 10, 60, 300, 900, 1800, 3600, 2 * 3600, 6 * 3600, 24 * 3600}

// groupMetrics exports the metrics per group of locks. Its slices are indexed by group.
type groupMetrics struct {
	labels       []string
	status       func() []Group
	waits, holds []prometheus.Observer
	lost         *prometheus.CounterVec
	outcomes     *prometheus.CounterVec
	refused      *prometheus.CounterVec
}

// newGroupMetrics registers every series of every group, because Prometheus cannot see an increase
// in a series that was absent.
func newGroupMetrics(registry *prometheus.Registry, cfg Config) *groupMetrics {
	auto := promauto.With(registry)
	histogram := func(name, help string) *prometheus.HistogramVec {
		return auto.NewHistogramVec(prometheus.HistogramOpts{Name: "distlock_" + name, Help: help, Buckets: groupBuckets}, []string{"group"})
	}
	waits := histogram("group_wait_seconds", "Time that granted acquisitions spent waiting, for those that had to wait, by group.")
	holds := histogram("group_hold_seconds", "Duration of holds that were released or lost, by group.")
	counter := func(name, help, label string) *prometheus.CounterVec {
		return auto.NewCounterVec(prometheus.CounterOpts{Name: "distlock_" + name, Help: help}, []string{"group", label})
	}
	g := &groupMetrics{
		labels: slices.Concat(cfg.Groups, []string{OtherGroup}), status: cfg.GroupStatus,
		lost:     counter("group_lost_total", "Holds that ended without being released, by group and cause.", "cause"),
		outcomes: counter("group_outcomes_total", "Releases that reported an outcome, by group and outcome.", "outcome"),
		refused:  counter("group_refused_total", "Acquisitions that were rejected or timed out, by group and reason.", "reason"),
	}
	for _, label := range g.labels {
		g.waits = append(g.waits, waits.WithLabelValues(label))
		g.holds = append(g.holds, holds.WithLabelValues(label))
		for _, cause := range cfg.Causes {
			g.lost.WithLabelValues(label, cause)
		}
		for _, reason := range cfg.GroupReasons {
			g.refused.WithLabelValues(label, reason)
		}
		g.outcomes.WithLabelValues(label, succeeded)
		g.outcomes.WithLabelValues(label, failed)
	}
	registry.MustRegister(g)
	return g
}

var (
	groupHolds       = desc("group_holds", "Acquisitions that currently hold locks of a group.", "group")
	groupWaiters     = desc("group_waiters", "Acquisitions waiting for locks of a group.", "group")
	groupOldestHold  = desc("group_oldest_hold_seconds", "Age of a group's oldest hold; 0 if there is none.", "group")
	groupOldestWait  = desc("group_oldest_waiter_seconds", "How long a group's oldest waiter has been waiting; 0 if there is none.", "group")
	groupLastRelease = desc("group_last_release_timestamp_seconds", "Time of a group's last clean release; 0 if none is known.", "group")
	groupLastSuccess = desc("group_last_success_timestamp_seconds", "Time of a group's last release that reported success; 0 if none is known.", "group")
	groupWorkers     = desc("group_workers", "Workers that divide items of a group among themselves.", "group")
	groupUnowned     = desc("group_unowned_items", "Items that those workers list and nobody holds.", "group")
	groupExpected    = desc("group_expected", "1 if expectations judge the runs of the locks in a group, and so replace its alerts.", "group")
	groupFailing     = desc("group_failing_items", "Items whose function keeps failing, by worker and error type.", "group", "worker", "error")
)

// Describe implements prometheus.Collector.
func (*groupMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		groupHolds, groupWaiters, groupOldestHold, groupOldestWait, groupLastRelease, groupLastSuccess, groupWorkers, groupUnowned, groupFailing, groupExpected,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (g *groupMetrics) Collect(out chan<- prometheus.Metric) {
	for i, s := range g.status() {
		gauge := func(d *prometheus.Desc, value float64) {
			out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, g.labels[i])
		}
		gauge(groupHolds, float64(s.Holds))
		gauge(groupWaiters, float64(s.Waiters))
		gauge(groupOldestHold, s.OldestHold.Seconds())
		gauge(groupOldestWait, s.OldestWait.Seconds())
		gauge(groupLastRelease, time.Duration(s.LastRelease).Seconds())
		gauge(groupLastSuccess, time.Duration(s.LastSuccess).Seconds())
		gauge(groupWorkers, float64(s.Workers))
		gauge(groupUnowned, float64(s.Unowned))
		gauge(groupExpected, boolToFloat(s.IsExpected))
		for failure, items := range limitFailures(s.Failing) {
			out <- prometheus.MustNewConstMetric(groupFailing, prometheus.GaugeValue, float64(items), g.labels[i], failure.Worker, failure.Error)
		}
	}
}

// limitFailures bounds the labels, which clients choose. The failures beyond the first ten share one series with empty labels.
func limitFailures(all map[division.Failure]int) map[division.Failure]int {
	const maxSeries = 10
	limited := map[division.Failure]int{{}: 0}
	byName := func(a, b division.Failure) int {
		return cmp.Or(cmp.Compare(a.Worker, b.Worker), cmp.Compare(a.Error, b.Error))
	}
	for i, failure := range slices.SortedFunc(maps.Keys(all), byName) {
		var labels division.Failure
		if i < maxSeries {
			labels = division.Failure{Worker: fmt.Sprintf("%.100s", failure.Worker), Error: fmt.Sprintf("%.100s", failure.Error)}
		}
		limited[labels] += all[failure]
	}
	return limited
}

// GroupWaited records how long a grant in a group had to wait.
func (m *Metrics) GroupWaited(group int, waited time.Duration) {
	m.groups.waits[group].Observe(waited.Seconds())
}

// GroupHeld records the duration of a hold in a group, however it ended.
func (m *Metrics) GroupHeld(group int, held time.Duration) {
	m.groups.holds[group].Observe(held.Seconds())
}

// GroupLost records a hold in a group that ended without being released.
func (m *Metrics) GroupLost(group int, cause string) {
	m.groups.lost.WithLabelValues(m.groups.labels[group], cause).Inc()
}

const succeeded = "succeeded"

// GroupReported records the outcome of a release in a group.
func (m *Metrics) GroupReported(group int, hasSucceeded bool) {
	outcome := failed
	if hasSucceeded {
		outcome = succeeded
	}
	m.groups.outcomes.WithLabelValues(m.groups.labels[group], outcome).Inc()
}

// GroupRefused records an acquisition in a group that was rejected or timed out.
func (m *Metrics) GroupRefused(group int, reason string) {
	m.groups.refused.WithLabelValues(m.groups.labels[group], reason).Inc()
}
