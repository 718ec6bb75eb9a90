// Package metrics exports a server's state to Prometheus.
//
// Events (a grant, a commit, a rejection) arrive through the methods of Metrics, which
// satisfies the observer interfaces of other packages without importing them. Current
// values (leases, members, disk space) are read from one Status per scrape.
//
// Most of its tests need a whole server, and `make test-server` runs them.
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

// Status is the state of the node at the time of a scrape.
type Status struct {
	Leader                        bool
	Term, Revision, LastToken     uint64
	Leases, Locks, Holds, Waiters int
	// Pending counts the commands waiting for the next batch.
	Pending int
	// BatchPauses counts the batches that waited for returning callers.
	BatchPauses uint64
	// OldestWait is how long the oldest waiter has been waiting.
	OldestWait time.Duration
	// Watches counts the open watches, and Behind those that have not caught up.
	Watches, Behind int
	// Handshakes counts the new client connections that wait for a CPU.
	Handshakes int
	// Differing counts the members whose state differs from that of most voters.
	Differing int
	// FailedSnapshots counts the snapshots that could not be written.
	FailedSnapshots int
	// LostAudit counts the events that could not be written to the audit log.
	LostAudit int64
	Members   []Member  // the leader's view; nil on other nodes
	Peers     []Peer    // this node's view of the other members
	Verdicts  []Verdict // the leader's; nil on other nodes
	Caps      []Cap
	Limits    []Limit
	Issuers   []Issuer
	Tokens    []Token
	Data      *Data    // nil for an in-memory server, and until the first measurement
	History   *History // nil if the node keeps none
	// Writing is how long the disk write in progress has taken, or 0 if there is none.
	Writing time.Duration

	ClientCertificates []ClientCertificate
}

// ClientCertificate is a certificate that is in use although it expires soon or has expired.
type ClientCertificate struct {
	Principal string
	Expires   time.Time
}

// Token is a bearer token that will expire, or that callers still present after its expiry.
type Token struct {
	Name    string
	Expires time.Time
}

// Member is a member of the cluster.
type Member struct {
	ID      string
	Answers bool
	Lag     uint64 // in log entries
}

// Peer is another member, and whether this node can connect to it.
type Peer struct {
	ID          string
	IsReachable bool
}

// Verdict is the verdict on an expectation.
type Verdict struct {
	Kind, Name string
	Cause      string // "" if it is met
}

// Cap is a cap of the policy for which a principal is being refused.
type Cap struct {
	Principal, Key string
	Owners         string // describes the owners that use the most
	Used           int
}

// Issuer is a JWT issuer.
type Issuer struct {
	Name string
	Keys int
	Up   bool // the last attempt to get its keys succeeded
}

// Limit is a limit and its current usage. Most is 0 if there is no limit.
type Limit struct {
	Of         string
	Used, Most int
}

// Data describes the data directory and its file system.
type Data struct {
	Log, Snapshots int64     // bytes
	SnapshotAt     time.Time // when the newest snapshot was written; zero if there is none
	Behind         uint64    // log entries since that snapshot
	Free, Size     uint64    // file system bytes; 0 if unknown
}

// History describes the lock history.
type History struct {
	Since     int64 // its start, in nanoseconds since 1970; 0 if its file is not open
	Bytes     int64
	Gaps      int
	Recording bool
	Shortened bool
}

// Metrics holds one server's metrics. It implements lease.Observer and transport.Observer. Its
// methods are safe for concurrent use and do not block.
type Metrics struct {
	registry    *prometheus.Registry
	grants      prometheus.Counter
	waits       prometheus.Histogram
	expiries    prometheus.Histogram
	batches     prometheus.Histogram
	commits     prometheus.Histogram
	syncs       prometheus.Histogram
	loops       prometheus.Histogram
	lost        *prometheus.CounterVec
	calls       *latencies
	operations  *prometheus.CounterVec
	rejections  *prometheus.CounterVec
	jwts        *prometheus.CounterVec
	connections *prometheus.CounterVec
	expiry      *prometheus.GaugeVec
	reloads     *prometheus.CounterVec
	reloaded    *prometheus.GaugeVec
	backup      *prometheus.GaugeVec // a vector without labels, so that it is absent until the first backup
	groups      *groupMetrics        // nil without groups
}

// Config configures Metrics.
type Config struct {
	Version string
	Status  func() Status // called at every scrape
	// Causes lists the loss causes, and Reasons the rejection reasons, whose counters start at 0.
	// Prometheus cannot see an increase in a series that was absent. Other values may appear later.
	Causes, Reasons []string
	// Groups lists the prefixes of the groups of locks. A group's number is its index, and OtherGroup
	// comes last. GroupStatus is called at every scrape if there are groups, and returns them by number.
	Groups      []string
	GroupStatus func() []Group
	// GroupReasons lists the rejection reasons whose counters start at 0 in each group.
	GroupReasons []string
}

// New creates the metrics of one server.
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
		registry:    registry,
		grants:      counter("grants_total", "Acquisitions granted, immediately or after a wait.").WithLabelValues(),
		waits:       histogram("wait_seconds", "Time that granted acquisitions spent waiting, for those that had to wait.", prometheus.ExponentialBuckets(1e-3, 4, 12)),
		expiries:    histogram("expiry_lag_seconds", "Delay between a lease's deadline and its expiry.", prometheus.ExponentialBuckets(1e-3, 2, 14)),
		batches:     histogram("batch_commands", "Commands per log entry.", prometheus.ExponentialBuckets(1, 2, 13)),
		commits:     histogram("commit_seconds", "Time from proposing a batch to applying it.", fast),
		syncs:       histogram("fsync_seconds", "Time to write and sync entries to the log on disk.", fast),
		loops:       histogram("loop_seconds", "Duration of one iteration of the manager loop, which all operations wait for.", prometheus.ExponentialBuckets(10e-6, 4, 10)),
		lost:        counter("lost_total", "Leases and holds that ended without being released, by cause.", "what", "cause"),
		calls:       newLatencies(desc("call_seconds", "Latency of client calls and the equivalent stream operations, excluding those that wait for a lock.", "method")),
		operations:  counter("operations_total", "Stream operations completed, by operation.", "operation"),
		rejections:  counter("refused_total", "Requests rejected, by reason.", "reason"),
		jwts:        counter("jwt_rejections_total", "JWTs rejected, by issuer (empty if unknown) and failed check.", "issuer", "check"),
		connections: counter("connections_total", "Client connections established, by TLS or plaintext.", "by"),
		expiry: auto.NewGaugeVec(prometheus.GaugeOpts{
			Name: "distlock_certificate_expiry_timestamp_seconds",
			Help: "Expiry time of the certificate that this member presents to clients or to members.",
		}, []string{"to"}),
		reloads: counter("reloads_total", "File reloads, by kind of file and outcome.", "what", "outcome"),
		reloaded: auto.NewGaugeVec(prometheus.GaugeOpts{
			Name: "distlock_last_reload_successful",
			Help: "1 if the last reload succeeded; 0 if it failed and the server is still using the previous files.",
		}, []string{"what"}),
		backup: auto.NewGaugeVec(prometheus.GaugeOpts{
			Name: "distlock_last_backup_timestamp_seconds",
			Help: "Time at which this member last sent a complete backup; absent if it has sent none since startup.",
		}, nil),
	}
	for _, cause := range cfg.Causes {
		m.lost.WithLabelValues("lease", cause)
		m.lost.WithLabelValues("hold", cause)
	}
	for _, by := range []string{plaintext, tls} {
		m.connections.WithLabelValues(by)
	}
	for _, reason := range cfg.Reasons {
		m.rejections.WithLabelValues(reason)
	}
	if len(cfg.Groups) > 0 {
		m.groups = newGroupMetrics(registry, cfg)
	}
	registry.MustRegister(m.calls, statusCollector(cfg.Status),
		collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile("^/gc/heap/live:bytes$")})),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	build := auto.NewGaugeVec(prometheus.GaugeOpts{Name: "distlock_build_info", Help: "Always 1, labeled with the version."}, []string{"version"})
	build.WithLabelValues(cfg.Version).Set(1)
	return m
}

// statusCollector exports one Status per scrape, and omits unknown values.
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
	gauge(desc("leader", "1 if this member is the leader."), boolToFloat(s.Leader))
	gauge(desc("term", "Current leadership term; increases with each election."), float64(s.Term))
	gauge(desc("revision", "Revision of the store."), float64(s.Revision))
	gauge(desc("last_token", "Highest fencing token granted."), float64(s.LastToken))
	gauge(desc("leases", "Live leases."), float64(s.Leases))
	gauge(desc("locks", "Locks that exist: held, waited for, delayed or declared."), float64(s.Locks))
	gauge(desc("holds", "Acquisitions that currently hold their locks."), float64(s.Holds))
	gauge(desc("waiters", "Acquisitions waiting in queues."), float64(s.Waiters))
	gauge(desc("oldest_waiter_seconds", "How long the oldest waiter has been waiting on this leader."), s.OldestWait.Seconds())
	gauge(desc("handshakes_waiting", "New client connections that are waiting for a CPU."), float64(s.Handshakes))
	gauge(desc("watches", "Open watches."), float64(s.Watches))
	gauge(desc("watches_behind", "Open watches that have not caught up."), float64(s.Behind))
	gauge(desc("differing_members", "Members whose state differs from that of most voters, as seen by this member."), float64(s.Differing))
	gauge(desc("pending_commands", "Commands waiting for the next batch."), float64(s.Pending))
	count(desc("batch_pauses_total", "Batches that waited for callers that send one command after another."), float64(s.BatchPauses))
	gauge(desc("write_under_way_seconds", "How long the disk write in progress has taken; 0 if there is none."), s.Writing.Seconds())
	count(desc("failed_snapshots_total", "Snapshots that could not be written."), float64(s.FailedSnapshots))
	count(desc("audit_lost_total", "Events that could not be written to the audit log."), float64(s.LostAudit))
	for _, m := range s.Members {
		gauge(desc("member_up", "1 if the member responds to the leader. Only the leader reports this.", "member"), boolToFloat(m.Answers), m.ID)
		gauge(desc("member_lag_entries", "Log entries that a member is missing, as seen by the leader.", "member"), float64(m.Lag), m.ID)
	}
	for _, p := range s.Peers {
		gauge(desc("peer_reachable", "1 if this member can connect to another member's peer port.", "member"), boolToFloat(p.IsReachable), p.ID)
	}
	for _, v := range s.Verdicts {
		const help = "1 if an expectation is unmet, with the cause; 0 if it is met. Only the leader reports this."
		gauge(desc("expectation_unmet", help, "kind", "name", "cause"), boolToFloat(v.Cause != ""), v.Kind, v.Name, v.Cause)
	}
	for _, c := range s.Caps {
		const help = "Leases, locks or waiters of a principal that is being refused for that cap; absent otherwise. Only the leader reports this."
		gauge(desc("cap_reached", help, "principal", "cap", "owners"), float64(c.Used), c.Principal, c.Key, c.Owners)
	}
	for _, i := range s.Issuers {
		gauge(desc("issuer_keys", "Signing keys that this member has for a JWT issuer.", "issuer"), float64(i.Keys), i.Name)
		gauge(desc("issuer_up", "1 if the last attempt to get a JWT issuer's keys succeeded.", "issuer"), boolToFloat(i.Up), i.Name)
	}
	for _, t := range s.Tokens {
		const help = "Expiry time of a bearer token. An expired one is reported only while callers still present it."
		gauge(desc("token_expiry_timestamp_seconds", help, "token"), float64(t.Expires.Unix()), t.Name)
	}
	for _, c := range s.ClientCertificates {
		const help = "Expiry time of a client certificate that is in use although it expires soon or has expired."
		gauge(desc("client_certificate_expiry_timestamp_seconds", help, "principal"), float64(c.Expires.Unix()), c.Principal)
	}
	for _, l := range s.Limits {
		if l.Most > 0 {
			gauge(desc("limit_used_ratio", "Fraction of a limit that is in use, from 0 to 1.", "limit"), float64(l.Used)/float64(l.Most), l.Of)
		}
	}
	if h := s.History; h != nil {
		gauge(desc("history_bytes", "Size of the lock history file."), float64(h.Bytes))
		gauge(desc("history_gaps", "Gaps in the lock history, including clock steps."), float64(h.Gaps))
		gauge(desc("history_recording", "1 if the lock history is being recorded; 0 while it is missing events."), boolToFloat(h.Recording))
		gauge(desc("history_shortened", "1 if the size limit has dropped entries that the age limit would have kept."), boolToFloat(h.Shortened))
		if h.Since != 0 {
			gauge(desc("history_start_timestamp_seconds", "Earliest time that the lock history covers."), float64(h.Since)/1e9)
		}
	}
	d := s.Data
	if d == nil {
		return
	}
	gauge(desc("log_bytes", "Size of the log files, including preallocated space."), float64(d.Log))
	gauge(desc("snapshot_bytes", "Size of the snapshot files."), float64(d.Snapshots))
	gauge(desc("snapshot_lag_entries", "Log entries that no snapshot covers."), float64(d.Behind))
	if !d.SnapshotAt.IsZero() {
		gauge(desc("snapshot_timestamp_seconds", "Time at which the newest snapshot was written."), float64(d.SnapshotAt.Unix()))
	}
	if d.Size > 0 {
		gauge(desc("disk_free_bytes", "Space available to this server in the data directory's file system."), float64(d.Free))
		gauge(desc("disk_size_bytes", "Size of the data directory's file system."), float64(d.Size))
	}
}

func boolToFloat(is bool) float64 {
	if is {
		return 1
	}
	return 0
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("distlock_"+name, help, labels, nil)
}

// Granted records a grant and how long the call waited, which is 0 for an immediate grant.
func (m *Metrics) Granted(waited time.Duration) {
	m.grants.Inc()
	if waited > 0 {
		m.waits.Observe(waited.Seconds())
	}
}

// Expired records a lease that expired, and how long after its deadline.
func (m *Metrics) Expired(lag time.Duration) { m.expiries.Observe(lag.Seconds()) }

// Lost records a lease or hold that ended without being released.
func (m *Metrics) Lost(hold bool, cause string) {
	what := "lease"
	if hold {
		what = "hold"
	}
	m.lost.WithLabelValues(what, cause).Inc()
}

// Turned records one iteration of the manager loop.
func (m *Metrics) Turned(took time.Duration) { m.loops.Observe(took.Seconds()) }

// Answered records n calls or stream operations that took the same time and did not wait for a
// lock.
func (m *Metrics) Answered(method string, took time.Duration, n int) {
	m.calls.add(strings.TrimPrefix(method, "/"), took, n)
}

// Operated records n completed stream operations.
func (m *Metrics) Operated(operation string, n int) {
	m.operations.WithLabelValues(operation).Add(float64(n))
}

// BackedUp records that a complete backup was sent to a client.
func (m *Metrics) BackedUp() { m.backup.WithLabelValues().SetToCurrentTime() }

// Committed records a batch after it has been applied.
func (m *Metrics) Committed(commands int, took time.Duration) {
	m.batches.Observe(float64(commands))
	m.commits.Observe(took.Seconds())
}

// Synced records a write to the log.
func (m *Metrics) Synced(took time.Duration) { m.syncs.Observe(took.Seconds()) }

// Refused records a request that failed with an error.
func (m *Metrics) Refused(reason string) { m.rejections.WithLabelValues(reason).Inc() }

// RejectedJWT records a JWT that failed a check.
func (m *Metrics) RejectedJWT(issuer, check string) { m.jwts.WithLabelValues(issuer, check).Inc() }

// Label values of connections_total.
const plaintext, tls = "plaintext", "tls"

// Began records an established client connection.
func (m *Metrics) Began(secured bool) {
	by := plaintext
	if secured {
		by = tls
	}
	m.connections.WithLabelValues(by).Inc()
}

// Outcomes of a reload.
const done, failed = "done", "failed"

// Reloaded records the outcome of a file reload.
func (m *Metrics) Reloaded(what string, err error) {
	outcome := done
	if err != nil {
		outcome = failed
	}
	m.reloads.WithLabelValues(what, outcome).Inc()
	m.reloaded.WithLabelValues(what).Set(boolToFloat(err == nil))
}

// Loaded registers reloadable files at startup.
func (m *Metrics) Loaded(what string) {
	m.reloaded.WithLabelValues(what).Set(1)
	for _, outcome := range []string{done, failed} { // start at 0, so that Prometheus sees the first increase
		m.reloads.WithLabelValues(what, outcome)
	}
}

// Certificate records the expiry of the certificate for clients or for members.
func (m *Metrics) Certificate(to string, ends time.Time) {
	m.expiry.WithLabelValues(to).Set(float64(ends.Unix()))
}

// IsForConsole reports whether a request gets only the console's metrics, which any caller may see.
func IsForConsole(r *http.Request) bool { return r.URL.RawQuery == "console" }

// Handler serves /metrics and, if profile is set, Go profiles under /debug/pprof.
func (m *Metrics) Handler(profile bool) http.Handler {
	mux := http.NewServeMux()
	// The console polls two histograms. Gathering all metrics that often would cost a large server extra garbage collections.
	plotted := prometheus.NewRegistry()
	plotted.MustRegister(m.commits, m.syncs)
	forConsole, all := promhttp.HandlerFor(plotted, promhttp.HandlerOpts{}), promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, r *http.Request) {
		if IsForConsole(r) {
			forConsole.ServeHTTP(w, r)
			return
		}
		all.ServeHTTP(w, r)
	})
	if profile {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}
