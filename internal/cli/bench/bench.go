// Package bench is the load generator of `distlock bench`. It reports rates,
// latencies, and the server's CPU and memory use.
//
// Run turns a Config into contenders (a bare gRPC echo, the server, Redis, etcd) and
// measures them one at a time: a pool of workers repeats the contender's operation, and
// the workers' histograms are merged into a Result. The pipelined, keepalive and expiry
// modes use the same pool but bypass the client: each worker drives one raw stream.
package bench

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock/client"
)

// The modes.
const (
	Uncontended = "uncontended" // each worker acquires and releases its own lock
	Handoff     = "handoff"     // all workers contend for one lock
	KeepAlive   = "keepalive"   // leases are kept alive
	Expiry      = "expiry"      // leases are left to expire
)

// Modes lists every mode with its description.
var Modes = [][2]string{
	{Uncontended, "each worker acquires and releases its own lock"},
	{Handoff, "all workers contend for one lock"},
	{KeepAlive, "creates --leases leases with a lock each and keeps them alive"},
	{Expiry, "creates --leases leases of 2 to 5 s and measures expiry lag"},
}

// Config describes a benchmark run.
type Config struct {
	Endpoint string
	Options  []client.Option // passed to every client
	// TLS and Token repeat the credentials in Options, for the raw streams and the metrics. Each may be nil.
	TLS   *client.TLSFiles
	Token func(context.Context) (string, error)

	Mode        string
	Workers     int
	Connections int
	// Pipeline, if positive, is the total number of outstanding operations. They are sent
	// on raw streams, without a goroutine each. It applies only to Uncontended.
	Pipeline int
	Unary    bool // use a unary call for each operation
	Duration time.Duration
	Leases   int           // number of leases for KeepAlive and Expiry
	TTL      time.Duration // lease TTL for KeepAlive
	Every    time.Duration // renewal interval for KeepAlive
	// Echo is the command line of a process that runs ServeEcho. If it is set, the bare
	// echo is measured first, as a baseline.
	Echo []string
	// Beside lists other lock services to measure in alternation with the server. It
	// applies to Handoff, and to Uncontended without a pipeline.
	Beside  []Peer
	Timeout time.Duration // how long to wait for a peer's response
	// Metrics is the URL of the server's metrics, which supply its CPU and memory use.
	Metrics  string
	Progress io.Writer
	// Dial lets tests replace the dialer for the raw streams.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Result is one row of the report. Latencies are in microseconds.
type Result struct {
	What        string  `json:"what"`
	Workers     int     `json:"workers,omitempty"`
	Connections int     `json:"connections"`
	Seconds     float64 `json:"seconds"`
	Operations  int64   `json:"operations"`
	PerSecond   float64 `json:"perSecond"`
	// OfEcho is PerSecond relative to the rate of unary echo pairs in the same run.
	// OfStreamEcho is relative to the rate of echo pairs batched on streams.
	OfEcho       float64 `json:"ofEcho,omitempty"`
	OfStreamEcho float64 `json:"ofStreamEcho,omitempty"`
	// OfDistlock is a peer's rate relative to the server's in the same run. Peer is its URL.
	OfDistlock float64 `json:"ofDistlock,omitempty"`
	Peer       string  `json:"peer,omitempty"`
	MeanMicros float64 `json:"meanMicros"`
	P50Micros  int64   `json:"p50Micros"`
	P90Micros  int64   `json:"p90Micros"`
	P99Micros  int64   `json:"p99Micros"`
	P999Micros int64   `json:"p999Micros"`
	MaxMicros  int64   `json:"maxMicros"`
	// Early counts leases that expired before their TTL had passed.
	Early int64 `json:"early,omitempty"`
	// Fairness is the lowest per-worker handoff count divided by the highest.
	Fairness float64 `json:"fairness,omitempty"`

	ServerMicrosPerOperation float64 `json:"serverMicrosPerOperation,omitempty"`
	// ServerOfEcho is ServerMicrosPerOperation relative to the echo's for a unary pair.
	ServerOfEcho            float64 `json:"serverOfEcho,omitempty"`
	ServerCPUSeconds        float64 `json:"serverCpuSeconds,omitempty"`
	ServerResidentBytes     int64   `json:"serverResidentBytes,omitempty"`
	ServerHeapBytes         int64   `json:"serverHeapBytes,omitempty"`
	ServerHeapBytesPerLease float64 `json:"serverHeapBytesPerLease,omitempty"`
	// ServerResidentBytesPerLease is measured at the end and includes garbage.
	ServerResidentBytesPerLease float64 `json:"serverResidentBytesPerLease,omitempty"`

	latencies *hdrhistogram.Histogram // merged from all workers
	perWorker []int64                 // operation counts
	end       usage                   // the server's usage at the end of the measurement
}

// Run runs the benchmark. It returns the echo results, if requested, followed by the
// results of the mode.
func Run(ctx context.Context, cfg Config) ([]Result, error) {
	if cfg.Progress == nil {
		cfg.Progress = io.Discard
	}
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	b := &bench{Config: cfg, run: strconv.FormatUint(uniqueID()%(1<<40), 36), abort: abort}
	if err := b.checkServer(ctx); err != nil {
		return nil, err
	}
	if err := b.loadTLS(); err != nil {
		return nil, err
	}
	if err := b.checkMetrics(ctx); err != nil {
		return nil, err
	}
	var list []contender
	if len(cfg.Echo) > 0 {
		address, metrics, stop, err := b.startEcho(ctx)
		if err != nil {
			return nil, err
		}
		defer stop()
		defer abort() // kills the echo, so that stop cannot hang
		if list, err = b.echoes(ctx, address, metrics); err != nil {
			return nil, err
		}
	}
	echoes := len(list)
	locks := (cfg.Mode == Uncontended || cfg.Mode == Handoff) && cfg.Pipeline == 0
	if locks {
		list = append(list, contender{what: b.label(), metrics: b.Metrics, open: b.distlock})
		for _, p := range cfg.Beside {
			c, err := b.peer(ctx, p)
			if err != nil {
				return nil, err
			}
			list = append(list, c)
		}
	}
	results, err := b.measureAll(ctx, list)
	if err != nil {
		return nil, err
	}
	var got []Result
	switch {
	case locks:
	case cfg.Mode == Uncontended:
		got, err = b.pipelined(ctx)
	case cfg.Mode == KeepAlive:
		got, err = b.keepAlive(ctx)
	case cfg.Mode == Expiry:
		got, err = b.expiry(ctx)
	default:
		err = fmt.Errorf("unknown mode %q", cfg.Mode)
	}
	if err != nil {
		return nil, err
	}
	results = append(results, got...)
	for i := range results[echoes:] {
		r := &results[echoes+i]
		if echoes > 0 {
			r.OfEcho, r.OfStreamEcho = r.PerSecond/results[0].PerSecond, r.PerSecond/results[1].PerSecond
			if echo := results[0].ServerMicrosPerOperation; echo > 0 {
				r.ServerOfEcho = r.ServerMicrosPerOperation / echo
			}
		}
		if r.Peer != "" {
			r.OfDistlock = r.PerSecond / results[echoes].PerSecond
		}
		if cfg.Mode == Handoff {
			r.Fairness = float64(slices.Min(r.perWorker)) / float64(slices.Max(r.perWorker))
		}
	}
	return results, nil
}

type bench struct {
	Config
	run   string             // makes this run's lock names unique
	tls   *tls.Config        // nil for plaintext
	abort context.CancelFunc // cancels the run's context, and with it all calls and streams
}

// checkServer makes sure that the server responds before the load starts.
func (b *bench) checkServer(ctx context.Context) error {
	c, err := b.newClient()
	if err != nil {
		return err
	}
	defer c.Close()
	status, err := c.Admin().Status(ctx)
	if err == nil && status.Leader != "" && status.Leader != status.NodeID {
		fmt.Fprintf(b.Progress, "%s is a follower, so the results may be those of forwarded unary calls\n", status.NodeID)
	}
	return err
}

func (b *bench) prefix() string { return "bench/" + b.run + "/" }

func (b *bench) name(worker int) string { return b.prefix() + strconv.Itoa(worker) }

// lock returns the name of the lock that a worker acquires.
func (b *bench) lock(worker int) string {
	if b.Mode == Handoff {
		return b.name(-1)
	}
	return b.name(worker)
}

// newClient returns a client for the server.
func (b *bench) newClient() (*client.Client, error) {
	opts := b.Options
	if b.Unary {
		opts = append(slices.Clone(opts), client.WithUnary())
	}
	return client.New([]string{b.Endpoint}, opts...)
}

// connect returns b.Connections gRPC connections, which close when ctx is done. They default to plaintext.
// Like the client's, they ignore HTTPS_PROXY.
func (b *bench) connect(ctx context.Context, address string, opts ...grpc.DialOption) ([]*grpc.ClientConn, error) {
	opts = append([]grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()}, opts...)
	if b.Dial != nil {
		opts = append(opts, grpc.WithContextDialer(b.Dial))
	}
	var conns []*grpc.ClientConn
	for range b.Connections {
		conn, err := grpc.NewClient("passthrough:///"+address, opts...)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		conns = append(conns, conn)
	}
	return conns, nil
}

// label returns Result.What for the server's own measurement.
func (b *bench) label() string {
	what, by := "acquire+release, ", "stream"
	if b.Mode == Handoff {
		what = "hand-offs, "
	}
	if b.Unary {
		by = "unary"
	}
	return what + by
}

// operation is what a worker repeats.
type operation func(ctx context.Context, worker int) error

// contender is a service under measurement.
type contender struct {
	what    string
	metrics string // its metrics URL, if any
	peer    string // its URL, if it is a peer
	// open prepares a round. The caller calls done to clean up once all operations have
	// returned.
	open func(context.Context) (op operation, done func(), err error)
}

// rounds is how many times each contender is measured when there are peers.
const rounds = 5

// measureAll measures each contender for b.Duration. With peers, it splits that time into
// interleaved rounds, so that background load on the machine affects all contenders equally.
func (b *bench) measureAll(ctx context.Context, list []contender) ([]Result, error) {
	results := make([]Result, len(list))
	order := make([]int, len(list))
	for i := range order {
		order[i] = i
	}
	turns, part := 1, *b
	if len(b.Beside) > 0 {
		turns, part.Duration, part.Progress = rounds, b.Duration/rounds, io.Discard
	}
	for n := range turns {
		for _, i := range order {
			r, err := part.runRound(ctx, list[i])
			if err != nil {
				return nil, err
			}
			results[i].add(r)
			if turns > 1 {
				fmt.Fprintf(b.Progress, "%-28s round %d of %d  %9.0f/s\n", r.What, n+1, turns, r.PerSecond)
			}
		}
		// Shuffle so that no contender always follows one that leaves disk writes pending.
		rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	}
	return results, nil
}

// runRound repeats a contender's operation on every worker for b.Duration.
func (b *bench) runRound(ctx context.Context, c contender) (Result, error) {
	op, done, err := c.open(ctx)
	if err != nil {
		return Result{}, err
	}
	defer done()
	one := *b
	one.Metrics = c.metrics
	r, err := one.measure(ctx, c.what, b.Workers, func(w *worker) error {
		for !w.stop.Load() {
			at := time.Now()
			if err := op(ctx, w.index); err != nil {
				return err
			}
			w.record(time.Since(at))
			w.count.Add(1)
		}
		return nil
	})
	if err == nil && r.Operations == 0 {
		err = fmt.Errorf("no operation completed within %v", b.Duration)
	}
	r.Workers, r.Peer = b.Workers, c.peer
	return r, err
}

// add merges the result of the next round into r.
func (r *Result) add(next Result) {
	if r.latencies == nil {
		*r = next
		return
	}
	for i, n := range next.perWorker {
		r.perWorker[i] += n
	}
	r.latencies.Merge(next.latencies)
	r.summarize()
	r.Operations, r.Seconds = r.Operations+next.Operations, r.Seconds+next.Seconds
	r.PerSecond = float64(r.Operations) / r.Seconds
	r.ServerCPUSeconds += next.ServerCPUSeconds
	r.ServerMicrosPerOperation = r.ServerCPUSeconds * 1e6 / float64(r.Operations)
	r.ServerResidentBytes, r.ServerHeapBytes = next.ServerResidentBytes, next.ServerHeapBytes
}

// summarize sets the latency fields from the histogram.
func (r *Result) summarize() {
	r.MeanMicros = r.latencies.Mean()
	r.P50Micros, r.P90Micros = r.latencies.ValueAtQuantile(50), r.latencies.ValueAtQuantile(90)
	r.P99Micros, r.P999Micros, r.MaxMicros = r.latencies.ValueAtQuantile(99), r.latencies.ValueAtQuantile(99.9), r.latencies.Max()
}

// distlock acquires and releases locks on the server, with one client per connection.
func (b *bench) distlock(context.Context) (operation, func(), error) {
	var clients []*client.Client
	done := func() {
		for _, c := range clients {
			c.Close()
		}
	}
	for range b.Connections {
		c, err := b.newClient()
		if err != nil {
			done()
			return nil, nil, err
		}
		clients = append(clients, c)
	}
	return func(ctx context.Context, worker int) error {
		lock, err := clients[worker%len(clients)].Acquire(ctx, b.lock(worker))
		if err != nil {
			return err
		}
		return lock.Release(ctx)
	}, done, nil
}

// uniqueID returns a number from 1 to 2^63-1. It comes from the operating system, because clones
// of a process share the state of math/rand.
func uniqueID() uint64 {
	var b [8]byte
	cryptorand.Read(b[:]) // never fails
	return max(binary.LittleEndian.Uint64(b[:])>>1, 1)
}
