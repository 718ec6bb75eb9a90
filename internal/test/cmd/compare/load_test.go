package main

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeSession runs a function for each acquire, and takes 6 ms for each release.
type fakeSession func(ctx context.Context, name string) error

func (f fakeSession) acquire(ctx context.Context, name string) (func() error, error) {
	return func() error { time.Sleep(6 * time.Millisecond); return nil }, f(ctx, name)
}

func (fakeSession) lost() <-chan struct{} { return nil }

func (fakeSession) close(context.Context) {}

func TestWorkload(t *testing.T) {
	const latency = 4 * time.Millisecond
	for _, c := range []struct {
		workload  workload
		perSecond float64
		names     int
	}{
		{workload{workers: 8}, 2000, 2000},
		{workload{workers: 1, sameName: true}, 100, 1},
		{workload{workers: 2, hold: 10 * time.Millisecond}, 100, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			names := map[string]bool{}
			s := fakeSession(func(_ context.Context, name string) error {
				time.Sleep(latency)
				mu.Lock()
				defer mu.Unlock()
				names[name] = true
				return nil
			})
			got, err := c.workload.run(t.Context(), []session{s}, time.Second)
			want := sample{c.perSecond, latency, latency}
			if err != nil || got != want || len(names) != c.names {
				t.Errorf("%+v: got %+v with %d names and error %v, want %+v with %d names", c.workload, got, len(names), err, want, c.names)
			}
		})
	}
}

// TestArrivalsDoNotWaitForEachOther uses a system that is much slower than the arrivals.
func TestArrivalsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 100 * time.Millisecond
		s := fakeSession(func(context.Context, string) error { time.Sleep(latency); return nil })
		got, err := workload{independent: true}.runArrivals(t.Context(), []session{s}, 10*time.Second)
		if err != nil || got.P99 != latency || got.PerSecond < 190 || got.PerSecond > 210 {
			t.Errorf("got %+v and error %v, want about 200 a second, each taking %v", got, err, latency)
		}
	})
}

func TestWorkloadFailsOnError(t *testing.T) {
	refused := errors.New("refused")
	s := fakeSession(func(context.Context, string) error { return refused })
	if _, err := (workload{workers: 2}).run(t.Context(), []session{s}, 0); !errors.Is(err, refused) {
		t.Errorf("error = %v, want %v", err, refused)
	}
}

// TestNextGrant checks that neither a failed nor a hanging attempt ends or prolongs a failover.
func TestNextGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		at, err := nextGrant(t.Context(), fakeSession(func(ctx context.Context, _ string) error {
			switch elapsed := time.Since(start); {
			case elapsed < 100*time.Millisecond:
				<-ctx.Done()
				return ctx.Err()
			case elapsed < 300*time.Millisecond:
				return errors.New("no leader")
			}
			return nil
		}))
		if err != nil || at.Sub(start) != 300*time.Millisecond {
			t.Errorf("first grant after %v with error %v, want 300ms", at.Sub(start), err)
		}
	})
}
