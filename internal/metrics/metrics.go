// Package metrics exports a server's state to Prometheus.
//
// Events (a grant, a commit, a refusal) arrive through the methods of Metrics, which
// satisfies the observer interfaces of other packages without importing them. Current
// values (leases, members, disk space) are read from one Status per scrape.
package metrics

import (
	"net/http"
	"net/http/pprof"
	"regexp"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Status is the state of the node at a scrape.
type Status struct {
	Leader                        bool
	Term, Revision, LastToken     uint64
	Leases, Locks, Holds, Waiters int
	// Pending counts the commands that wait for the next batch.
	Pending int
	// OldestWait is how long the acquisition has waited that has waited longest.
	OldestWait time.Duration
	// Watches are open, and Behind of them have not been sent everything.
	Watches, Behind int
	// Differing counts the members whose state is not that of most voters.
	Differing int
	// FailedSnapshots counts the snapshots that could not be written.
	FailedSnapshots int
	// LostAudit counts the events that an audit lacks.
	LostAudit int64
	Members   []Member // as the leader knows them; nil elsewhere
	Limits    []Limit
	Data      *Data // nil where nothing is kept on disk, and until it is known
	// Writing is how long the write to the disk under way has taken; 0 for none.
	Writing time.Duration
}

// Member is a member of the cluster.
type Member struct {
	ID      string
	Answers bool
	Lag     uint64 // entries of the log
}

// Limit is a bound, and how much of it is used; 0 for no bound.
type Limit struct {
	Of         string
	Used, Most int
}

// Data is the data directory and its file system.
type Data struct {
	Log, Snapshots int64     // bytes
	SnapshotAt     time.Time // when the newest was written; zero for none
	Behind         uint64    // entries of the log since then
	Free, Size     uint64    // bytes of the file system; 0 where they cannot be known
}

// Metrics are one server's metrics. It is a lease.Observer and a
// transport.Observer; its methods may be called from any goroutine and return at
// once.
type Metrics struct {
	registry   *prometheus.Registry
	grants     prometheus.Counter
	waits      prometheus.Histogram
	expiries   prometheus.Histogram
	batches    prometheus.Histogram
	commits    prometheus.Histogram
	syncs      prometheus.Histogram
	turns      prometheus.Histogram
	lost       *prometheus.CounterVec
	calls      *latencies
	operations *prometheus.CounterVec
	refusals   *prometheus.CounterVec
	begun      *prometheus.CounterVec
	expiry     *prometheus.GaugeVec
	reloads    *prometheus.CounterVec
	reloaded   *prometheus.GaugeVec
	backup     *prometheus.GaugeVec // without labels: it is not there before the first backup
}

// Config configures Metrics.
type Config struct {
	Version string
	Status  func() Status // called at every scrape
	// Causes of a loss and Reasons of a refusal are counted from 0 on: an increase
	// from nothing is not seen. Others may come.
	Causes, Reasons []string
}

// New returns metrics.
func New(cfg Config) *Metrics {
	fast := prometheus.ExponentialBuckets(50e-6, 2, 16) // 50 µs to 1.6 s
	registry := prometheus.NewRegistry()
	auto := promauto.With(registry)
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return auto.NewCounterVec(prometheus.CounterOpts{Name: "distlock_" + name, Help: help}, labels)
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return auto.NewHistogram(prometheus.HistogramOpts{Name: "distlock_" + name, Help: help, Buckets: buckets})
	}
	m := &Metrics{
		registry:   registry,
		grants:     counter("grants_total", "Acquisitions granted, at once or after a wait.").WithLabelValues(),
		waits:      histogram("wait_seconds", "How long grants that had to wait did.", prometheus.ExponentialBuckets(1e-3, 4, 12)),
		expiries:   histogram("expiry_lag_seconds", "How long after their deadlines leases ended that nobody renewed.", prometheus.ExponentialBuckets(1e-3, 2, 14)),
		batches:    histogram("batch_commands", "Commands in one entry of the log.", prometheus.ExponentialBuckets(1, 2, 13)),
		commits:    histogram("commit_seconds", "From the proposal of a batch to its being applied.", fast),
		syncs:      histogram("fsync_seconds", "Time to write and sync entries to the log on disk.", fast),
		turns:      histogram("loop_seconds", "How long one turn of the manager's loop takes, which everything waits for.", prometheus.ExponentialBuckets(10e-6, 4, 10)),
		lost:       counter("lost_total", "Leases and holds that ended and were not released, by cause.", "what", "cause"),
		calls:      newLatencies(desc("call_seconds", "From the request to the answer of clients' calls, and of the same operations on streams, that wait for no lock.", "method")),
		operations: counter("operations_total", "Operations answered on streams, by what they are.", "operation"),
		refusals:   counter("refused_total", "Requests refused, by reason.", "reason"),
		begun:      counter("connections_total", "Connections of clients that have begun, by TLS or plaintext.", "by"),
		expiry:     auto.NewGaugeVec(prometheus.GaugeOpts{Name: "distlock_certificate_expiry_timestamp_seconds", Help: "When this node's certificate ends, by whom it is shown to."}, []string{"to"}),
		reloads:    counter("reloads_total", "Files read again, by what they are and whether that failed.", "what", "outcome"),
		reloaded:   auto.NewGaugeVec(prometheus.GaugeOpts{Name: "distlock_last_reload_successful", Help: "0 while files are wrong and the server goes on with what they said before."}, []string{"what"}),
		backup:     auto.NewGaugeVec(prometheus.GaugeOpts{Name: "distlock_last_backup_timestamp_seconds", Help: "When this node last sent a whole backup, since its start."}, nil),
	}
	for _, cause := range cfg.Causes {
		m.lost.WithLabelValues("lease", cause)
		m.lost.WithLabelValues("hold", cause)
	}
	for _, by := range []string{plaintext, tls} {
		m.begun.WithLabelValues(by)
	}
	for _, reason := range cfg.Reasons {
		m.refusals.WithLabelValues(reason)
	}
	registry.MustRegister(m.calls, statusCollector(cfg.Status),
		collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile("^/gc/heap/live:bytes$")})),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	build := auto.NewGaugeVec(prometheus.GaugeOpts{Name: "distlock_build_info", Help: "1, with the version."}, []string{"version"})
	build.WithLabelValues(cfg.Version).Set(1)
	return m
}

// statusCollector exports one Status per scrape, without the values that are unknown.
type statusCollector func() Status

// Describe implements prometheus.Collector. The set of metrics varies between
// scrapes, so it describes none.
func (statusCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (status statusCollector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	count := func(d *prometheus.Desc, value float64) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value)
	}
	s := status()
	gauge(desc("leader", "1 while this node leads."), truth(s.Leader))
	gauge(desc("term", "Term of the leadership: it rises with each election."), float64(s.Term))
	gauge(desc("revision", "Revision of the store."), float64(s.Revision))
	gauge(desc("last_token", "Highest fencing token granted."), float64(s.LastToken))
	gauge(desc("leases", "Live leases."), float64(s.Leases))
	gauge(desc("locks", "Locks that exist: held, waited for, delayed or declared."), float64(s.Locks))
	gauge(desc("holds", "Acquisitions that hold their locks."), float64(s.Holds))
	gauge(desc("waiters", "Acquisitions in queues."), float64(s.Waiters))
	gauge(desc("oldest_waiter_seconds", "How long the acquisition has waited that asked this leader before all others that wait."), s.OldestWait.Seconds())
	gauge(desc("watches", "Open watches."), float64(s.Watches))
	gauge(desc("watches_behind", "Open watches that have not been sent everything yet."), float64(s.Behind))
	gauge(desc("differing_members", "Members whose state is not that of most voters, as this node knows."), float64(s.Differing))
	gauge(desc("pending_commands", "Commands that wait for the next batch."), float64(s.Pending))
	gauge(desc("write_under_way_seconds", "How long the write to the disk under way has taken; 0 for none."), s.Writing.Seconds())
	count(desc("failed_snapshots_total", "Snapshots that could not be written."), float64(s.FailedSnapshots))
	count(desc("audit_lost_total", "Events that the audit lacks, because they could not be written."), float64(s.LostAudit))
	for _, m := range s.Members {
		gauge(desc("member_up", "1 for a member that answers the leader, which alone knows.", "member"), truth(m.Answers), m.ID)
		gauge(desc("member_lag_entries", "Entries of the log that a member has not got, as the leader knows.", "member"), float64(m.Lag), m.ID)
	}
	for _, l := range s.Limits {
		if l.Most > 0 {
			gauge(desc("limit_used_ratio", "How much of a limit is used, from 0 to 1.", "limit"), float64(l.Used)/float64(l.Most), l.Of)
		}
	}
	d := s.Data
	if d == nil {
		return
	}
	gauge(desc("log_bytes", "Size of the log's files, with the space reserved in them."), float64(d.Log))
	gauge(desc("snapshot_bytes", "Size of the snapshots' files."), float64(d.Snapshots))
	gauge(desc("snapshot_lag_entries", "Entries of the log that are in no snapshot."), float64(d.Behind))
	if !d.SnapshotAt.IsZero() {
		gauge(desc("snapshot_timestamp_seconds", "When the newest snapshot was written."), float64(d.SnapshotAt.Unix()))
	}
	if d.Size > 0 {
		gauge(desc("disk_free_bytes", "What is free for this server in the file system of the data directory."), float64(d.Free))
		gauge(desc("disk_size_bytes", "Size of that file system."), float64(d.Size))
	}
}

func truth(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("distlock_"+name, help, labels, nil)
}

// Granted records each grant, and how long its call waited: 0 if it did not.
func (m *Metrics) Granted(waited time.Duration) {
	m.grants.Inc()
	if waited > 0 {
		m.waits.Observe(waited.Seconds())
	}
}

// Expired records each lease that ended because nobody renewed it.
func (m *Metrics) Expired(lag time.Duration) { m.expiries.Observe(lag.Seconds()) }

// Lost records each lease and each hold that ended and was not released.
func (m *Metrics) Lost(hold bool, cause string) {
	what := "lease"
	if hold {
		what = "hold"
	}
	m.lost.WithLabelValues(what, cause).Inc()
}

// Turned records each turn of the manager's loop.
func (m *Metrics) Turned(took time.Duration) { m.turns.Observe(took.Seconds()) }

// Answered records n calls, or operations on a stream, that took equally long and
// waited for no lock.
func (m *Metrics) Answered(method string, took time.Duration, n int) {
	m.calls.add(strings.TrimPrefix(method, "/"), took, n)
}

// Operated records operations answered on a stream.
func (m *Metrics) Operated(operation string, n int) {
	m.operations.WithLabelValues(operation).Add(float64(n))
}

// BackedUp records each backup that a client was sent.
func (m *Metrics) BackedUp() { m.backup.WithLabelValues().SetToCurrentTime() }

// Committed records each batch once it is applied.
func (m *Metrics) Committed(commands int, took time.Duration) {
	m.batches.Observe(float64(commands))
	m.commits.Observe(took.Seconds())
}

// Synced records each write to the log.
func (m *Metrics) Synced(took time.Duration) { m.syncs.Observe(took.Seconds()) }

// Refused records each request that is answered with an error.
func (m *Metrics) Refused(reason string) { m.refusals.WithLabelValues(reason).Inc() }

// How connections begin.
const plaintext, tls = "plaintext", "tls"

// Began records each connection of a client once it has begun.
func (m *Metrics) Began(secured bool) {
	by := plaintext
	if secured {
		by = tls
	}
	m.begun.WithLabelValues(by).Inc()
}

// Outcomes of a reload.
const done, failed = "done", "failed"

// Reloaded records each time that files were read again.
func (m *Metrics) Reloaded(what string, err error) {
	outcome := done
	if err != nil {
		outcome = failed
	}
	m.reloads.WithLabelValues(what, outcome).Inc()
	m.reloaded.WithLabelValues(what).Set(truth(err == nil))
}

// Loaded registers reloadable files at startup.
func (m *Metrics) Loaded(what string) {
	m.reloaded.WithLabelValues(what).Set(1)
	for _, outcome := range []string{done, failed} { // an increase from nothing is not seen
		m.reloads.WithLabelValues(what, outcome)
	}
}

// Certificate records the expiry of the certificate for clients or for members.
func (m *Metrics) Certificate(to string, ends time.Time) {
	m.expiry.WithLabelValues(to).Set(float64(ends.Unix()))
}

// Handler serves /metrics, and with profile Go's profiles under /debug/pprof.
func (m *Metrics) Handler(profile bool) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{}))
	if profile {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}
