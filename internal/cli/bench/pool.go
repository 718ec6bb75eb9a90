package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// pool is a group of workers that run concurrently.
type pool struct {
	workers []worker
	begin   time.Time
	stop    atomic.Bool
	errs    chan error // closed when all workers have returned
}

// worker is the state of one goroutine in a pool.
type worker struct {
	index     int
	count     atomic.Int64 // completed operations
	latencies *hdrhistogram.Histogram
	stop      *atomic.Bool // set when the worker should return
	_         [32]byte     // pads the worker to a cache line
}

func (w *worker) record(d time.Duration) { w.latencies.RecordValue(max(d.Microseconds(), 1)) }

// histogram returns a histogram of microseconds up to ten minutes, with three significant digits.
func histogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, 10*60*1e6, 3) }

// startPool runs work on n workers.
func startPool(n int, work func(*worker) error) *pool {
	p := &pool{workers: make([]worker, n), begin: time.Now(), errs: make(chan error, n)}
	var group sync.WaitGroup
	for i := range p.workers {
		group.Go(func() {
			w := &p.workers[i]
			w.index, w.latencies, w.stop = i, histogram(), &p.stop
			if err := work(w); err != nil {
				p.errs <- err
			}
		})
	}
	go func() {
		group.Wait()
		close(p.errs)
	}()
	return p
}

// total returns the number of operations completed so far.
func (p *pool) total() (n int64) {
	for i := range p.workers {
		n += p.workers[i].count.Load()
	}
	return n
}

// maxOvertime is how long a measurement may overrun while waiting for its first operation
// to complete.
const maxOvertime = 20 * time.Second

// watch reports a pool's progress every second until limit has passed, all workers
// have returned, one has failed, or ctx is done. The last two are errors.
func (b *bench) watch(ctx context.Context, p *pool, what string, limit time.Duration) error {
	end := time.NewTimer(limit)
	defer end.Stop()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var last int64
	for {
		select {
		case <-tick.C:
			n := p.total()
			fmt.Fprintf(b.Progress, "%-28s %4.0fs  %10d done  %9d/s\n", what, time.Since(p.begin).Seconds(), n, n-last)
			last = n
		case err := <-p.errs:
			return err
		case <-end.C:
			if p.total() > 0 || time.Since(p.begin) >= limit+maxOvertime {
				return nil
			}
			end.Reset(10 * time.Millisecond) // the limit is too short for this machine
		case <-ctx.Done():
			return errors.Join(ctx.Err(), errors.New("interrupted"))
		}
	}
}

// finish stops a pool and waits for its workers; a non-nil err aborts their calls.
// The result's rate is computed at the time of the call. finish returns err, or else the
// first worker error.
func (b *bench) finish(p *pool, what string, err error) (Result, error) {
	r := Result{What: what, Connections: b.Connections, Operations: p.total(), Seconds: time.Since(p.begin).Seconds()}
	r.PerSecond = float64(r.Operations) / r.Seconds
	p.stop.Store(true)
	if err != nil {
		b.abort()
	}
	for failed := range p.errs {
		err = cmp.Or(err, failed)
	}
	r.latencies = histogram()
	for i := range p.workers {
		r.latencies.Merge(p.workers[i].latencies)
		r.perWorker = append(r.perWorker, p.workers[i].count.Load())
	}
	r.summarize()
	return r, err
}

// measure runs work on n workers for b.Duration, and adds the server's usage.
func (b *bench) measure(ctx context.Context, what string, n int, work func(*worker) error) (Result, error) {
	before := b.serverUsage(ctx)
	p := startPool(n, work)
	err := b.watch(ctx, p, what, b.Duration)
	after := b.serverUsage(ctx)
	r, err := b.finish(p, what, err)
	r.setUsage(before, after)
	return r, err
}
