// Package bench is the load generator of `distlock bench`. It reports rates,
// latencies, and the server's CPU and memory use.
//
// Run turns a Config into contenders (a bare gRPC echo, the server, Redis, etcd)
// and measures them in turns: a pool of workers repeats the contender's operation,
// and the workers' histograms are merged into a Result. The pipelined, keepalive
// and expiry modes use the same pool, but bypass the client: each of their workers
// drives one raw stream.
package bench

import (
	"context"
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
	Uncontended = "uncontended" // each worker takes and gives back a lock of its own
	Handoff     = "handoff"     // all workers want one lock
	KeepAlive   = "keepalive"   // leases are kept alive
	Expiry      = "expiry"      // leases are left to expire
)

// Modes are all modes, with their descriptions.
var Modes = [][2]string{
	{Uncontended, "each worker acquires and releases a lock of its own"},
	{Handoff, "all workers want one lock; each hands it to the next"},
	{KeepAlive, "makes --leases leases with a lock each and keeps them alive"},
	{Expiry, "makes --leases leases of 2 to 5 s and sees how late they end"},
}

// Config says what to measure.
type Config struct {
	Endpoint    string
	Options     []client.Option // of the clients
	Mode        string
	Workers     int
	Connections int
	// Pipeline, when above 0, drives the streams with that many operations
	// outstanding in all, without a goroutine for each; Uncontended only.
	Pipeline int
	Unary    bool // each operation is a single call
	Duration time.Duration
	Leases   int           // of KeepAlive and Expiry
	TTL      time.Duration // of KeepAlive's leases
	Every    time.Duration // how often KeepAlive renews each
	// Echo is the command line of a process that runs ServeEcho, to measure the
	// bare echo first; empty for no echo.
	Echo []string
	// Beside are other lock services to measure in turns with the server, for
	// Uncontended without a pipeline and Handoff.
	Beside  []Peer
	Timeout time.Duration // for a peer to answer
	// Metrics is the URL of the server's metrics, for its CPU and memory.
	Metrics  string
	Progress io.Writer
	// Dial replaces the network of the streams without a client in tests.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Result is one row of the measurements. Times are in microseconds.
type Result struct {
	What        string  `json:"what"`
	Workers     int     `json:"workers,omitempty"`
	Connections int     `json:"connections"`
	Seconds     float64 `json:"seconds"`
	Operations  int64   `json:"operations"`
	PerSecond   float64 `json:"perSecond"`
	// OfEcho is the ratio of PerSecond to that of pairs of bare unary echoes in
	// the same run, and OfStreamEcho to that of pairs batched on streams.
	OfEcho       float64 `json:"ofEcho,omitempty"`
	OfStreamEcho float64 `json:"ofStreamEcho,omitempty"`
	// OfDistlock is a peer's ratio to the server, in the same run, and Peer its URL.
	OfDistlock float64 `json:"ofDistlock,omitempty"`
	Peer       string  `json:"peer,omitempty"`
	MeanMicros float64 `json:"meanMicros"`
	P50Micros  int64   `json:"p50Micros"`
	P90Micros  int64   `json:"p90Micros"`
	P99Micros  int64   `json:"p99Micros"`
	P999Micros int64   `json:"p999Micros"`
	MaxMicros  int64   `json:"maxMicros"`
	// Early counts leases that ended before their time.
	Early int64 `json:"early,omitempty"`
	// Fairness is the lowest number of hand-offs of a worker divided by the
	// highest.
	Fairness float64 `json:"fairness,omitempty"`

	ServerMicrosPerOperation float64 `json:"serverMicrosPerOperation,omitempty"`
	// ServerOfEcho is its ratio to the echo's own for a pair of unary calls.
	ServerOfEcho            float64 `json:"serverOfEcho,omitempty"`
	ServerCPUSeconds        float64 `json:"serverCpuSeconds,omitempty"`
	ServerResidentBytes     int64   `json:"serverResidentBytes,omitempty"`
	ServerHeapBytes         int64   `json:"serverHeapBytes,omitempty"`
	ServerHeapBytesPerLease float64 `json:"serverHeapBytesPerLease,omitempty"`
	// ServerResidentBytesPerLease is of the memory at the end, garbage included.
	ServerResidentBytesPerLease float64 `json:"serverResidentBytesPerLease,omitempty"`

	all  *hdrhistogram.Histogram // of the latencies
	each []int64                 // the operations of each worker
	end  usage                   // the server's, when the measurement ended
}

// Run measures. The results are the echoes, if asked for, and the mode's
// measurements.
func Run(ctx context.Context, cfg Config) ([]Result, error) {
	if cfg.Progress == nil {
		cfg.Progress = io.Discard
	}
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	b := &bench{Config: cfg, run: strconv.FormatUint(rand.Uint64N(1<<40), 36), abort: abort}
	c, err := client.New([]string{cfg.Endpoint}, cfg.Options...)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if _, err := c.Admin().Status(ctx); err != nil { // before the load: does the server answer?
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
		list = append(list, contender{what: b.what(), metrics: b.Metrics, open: b.distlock})
		for _, p := range cfg.Beside {
			c, err := b.peer(ctx, p)
			if err != nil {
				return nil, err
			}
			list = append(list, c)
		}
	}
	results, err := b.inTurns(ctx, list)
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
		err = fmt.Errorf("there is no mode %q", cfg.Mode)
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
			r.Fairness = float64(slices.Min(r.each)) / float64(slices.Max(r.each))
		}
	}
	return results, nil
}

type bench struct {
	Config
	run   string             // makes the names of this run unique
	abort context.CancelFunc // ends the run's context, and so all calls and streams
}

func (b *bench) name(worker int) string { return fmt.Sprintf("bench/%s/%d", b.run, worker) }

// lock is the name that a worker locks.
func (b *bench) lock(worker int) string {
	if b.Mode == Handoff {
		return b.name(-1)
	}
	return b.name(worker)
}

// newClient returns a client of the server.
func (b *bench) newClient() (*client.Client, error) {
	opts := b.Options
	if b.Unary {
		opts = append(slices.Clone(opts), client.WithUnary())
	}
	return client.New([]string{b.Endpoint}, opts...)
}

// connect returns b.Connections plaintext gRPC connections, which close when ctx ends.
func (b *bench) connect(ctx context.Context, address string, opts ...grpc.DialOption) ([]*grpc.ClientConn, error) {
	opts = append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))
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

// what is the result's name for the server's own locks.
func (b *bench) what() string {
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

// contender is one of those that are measured in turns.
type contender struct {
	what    string
	metrics string // the URL of its metrics, if it has some
	peer    string // its own URL, if it is a peer
	// open makes ready for a round. After it, when no operation is under way, done
	// leaves nothing behind.
	open func(context.Context) (op operation, done func(), err error)
}

// rounds is how often each has its turn when there are peers.
const rounds = 5

// inTurns measures each for b.Duration. With peers they take turns: whatever else
// the machine does meets all alike.
func (b *bench) inTurns(ctx context.Context, list []contender) ([]Result, error) {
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
			r, err := part.turn(ctx, list[i])
			if err != nil {
				return nil, err
			}
			results[i].add(r)
			if turns > 1 {
				fmt.Fprintf(b.Progress, "%-28s round %d of %d  %9.0f/s\n", r.What, n+1, turns, r.PerSecond)
			}
		}
		// So that nobody is always next after one who leaves the disk work to do.
		rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	}
	return results, nil
}

// turn repeats a contender's operation on every worker for b.Duration.
func (b *bench) turn(ctx context.Context, c contender) (Result, error) {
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
		err = fmt.Errorf("no operation ended within %v", b.Duration)
	}
	r.Workers, r.Peer = b.Workers, c.peer
	return r, err
}

// add joins the next turn's result to those before.
func (r *Result) add(next Result) {
	if r.all == nil {
		*r = next
		return
	}
	for i, n := range next.each {
		r.each[i] += n
	}
	r.all.Merge(next.all)
	r.summarize()
	r.Operations, r.Seconds = r.Operations+next.Operations, r.Seconds+next.Seconds
	r.PerSecond = float64(r.Operations) / r.Seconds
	r.ServerCPUSeconds += next.ServerCPUSeconds
	r.ServerMicrosPerOperation = r.ServerCPUSeconds * 1e6 / float64(r.Operations)
	r.ServerResidentBytes, r.ServerHeapBytes = next.ServerResidentBytes, next.ServerHeapBytes
}

// summarize sets the latency fields from the histogram.
func (r *Result) summarize() {
	r.MeanMicros = r.all.Mean()
	r.P50Micros, r.P90Micros = r.all.ValueAtQuantile(50), r.all.ValueAtQuantile(90)
	r.P99Micros, r.P999Micros, r.MaxMicros = r.all.ValueAtQuantile(99), r.all.ValueAtQuantile(99.9), r.all.Max()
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
