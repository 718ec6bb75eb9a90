package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// sample is the result of one measurement. A failover has only P50, which is its duration.
type sample struct {
	PerSecond float64       `json:"per_second"`
	P50       time.Duration `json:"p50_ns"` // of acquiring
	P99       time.Duration `json:"p99_ns"`
}

// workload is a number of workers that acquire locks one after another, or requests that arrive at random.
type workload struct {
	workers, connections int
	sameName             bool          // acquire and release one name, instead of fresh ones
	hold                 time.Duration // release a fresh lock after this long, instead of keeping it
	independent          bool          // requests arrive at random, and there are no workers
}

var lastName atomic.Int64

// freshName returns a lock name that was never used.
func freshName() string { return fmt.Sprint("lock-", lastName.Add(1)) }

// measure connects to the leader or a follower, and runs the workload for about d.
func (w workload) measure(ctx context.Context, c *cluster, follower bool, d time.Duration) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, d+2*time.Minute)
	defer cancel()
	entry, err := c.leader(ctx)
	if err != nil {
		return sample{}, err
	}
	if follower {
		entry = (entry + 1) % len(c.members)
	}
	var sessions []session
	for range w.connections {
		s, err := c.connect(ctx, []string{c.addresses()[entry]}, sessionTTL)
		if err != nil {
			return sample{}, err
		}
		defer s.close(ctx)
		sessions = append(sessions, s)
	}
	if w.independent {
		return w.runArrivals(ctx, sessions, d)
	}
	return w.run(ctx, sessions, d)
}

// run starts operations for d, and waits for all of them. Any error fails the measurement.
func (w workload) run(ctx context.Context, sessions []session, d time.Duration) (sample, error) {
	latencies := make([][]time.Duration, w.workers)
	sharedName := freshName()
	group, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for i := range w.workers {
		group.Go(func() error {
			for len(latencies[i]) == 0 || time.Since(start) < d {
				latency, err := w.operate(ctx, sessions[i%len(sessions)], sharedName)
				if err != nil {
					return err
				}
				latencies[i] = append(latencies[i], latency)
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return sample{}, err
	}
	return sampleOf(slices.Concat(latencies...), time.Since(start)), nil
}

// runArrivals is run for requests that do not wait for earlier ones. Every system gets the same schedule.
func (w workload) runArrivals(ctx context.Context, sessions []session, d time.Duration) (sample, error) {
	schedule := scheduleArrivals(1, d)
	latencies := make([]time.Duration, len(schedule))
	group, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for i, request := range schedule {
		time.Sleep(request.Due - time.Since(start))
		group.Go(func() (err error) {
			latencies[i], err = w.operate(ctx, sessions[i%len(sessions)], "")
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return sample{}, err
	}
	return sampleOf(latencies, time.Since(start)), nil
}

func sampleOf(latencies []time.Duration, elapsed time.Duration) sample {
	slices.Sort(latencies)
	n := len(latencies)
	return sample{float64(n) / elapsed.Seconds(), latencies[n/2], latencies[n*99/100]}
}

// operate performs one operation, and returns how long acquiring took.
func (w workload) operate(ctx context.Context, s session, name string) (time.Duration, error) {
	if !w.sameName {
		name = freshName()
	}
	start := time.Now()
	release, err := s.acquire(ctx, name)
	latency := time.Since(start)
	keeps := !w.sameName && w.hold == 0
	if err != nil || keeps {
		return latency, err
	}
	time.Sleep(w.hold)
	return latency, release()
}

// measureFailover kills the leader, measures the time until the next grant, and restarts the member.
func measureFailover(ctx context.Context, c *cluster) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	s, err := c.connect(ctx, c.addresses(), sessionTTL)
	if err != nil {
		return sample{}, err
	}
	defer s.close(ctx)
	if _, err := s.acquire(ctx, freshName()); err != nil {
		return sample{}, err
	}
	leader, err := c.leader(ctx)
	if err != nil {
		return sample{}, err
	}
	start := time.Now()
	c.processes[leader].kill()
	granted, err := nextGrant(ctx, s)
	if err != nil {
		return sample{}, err
	}
	return sample{P50: granted.Sub(start)}, c.restart(ctx, leader)
}

// nextGrant returns the time of the first grant. Attempts overlap, because a follower may have forwarded one
// to the dead leader, and waiting for it would measure a request timeout.
func nextGrant(ctx context.Context, s session) (time.Time, error) {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	granted := make(chan time.Time, 1)
	for {
		attempts.Go(func() {
			if _, err := s.acquire(ctx, freshName()); err != nil {
				return
			}
			select {
			case granted <- time.Now():
			default:
			}
		})
		select {
		case at := <-granted:
			return at, nil
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("no grant after the leader was killed: %w", ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
}
