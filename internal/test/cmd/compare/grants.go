package main

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	grantInterval = 20 * time.Millisecond
	grantClients  = 5 // several, so that the result does not depend on the member that one of them picks

	// never is the latency of an attempt that was not granted, and the time of a recovery that did not happen.
	never time.Duration = math.MaxInt64
)

// attempt is one request for a free lock.
type attempt struct {
	start   time.Time
	latency time.Duration
}

// grantLoad requests locks at a fixed rate, without waiting for earlier requests.
type grantLoad struct {
	cancel context.CancelFunc
	group  sync.WaitGroup

	mu       sync.Mutex
	sessions [grantClients]session // nil while connecting
	started  []attempt
}

// startGrants requests each name once.
func startGrants(ctx context.Context, c *cluster, names []string) *grantLoad {
	l := &grantLoad{}
	ctx, l.cancel = context.WithCancel(ctx)
	for i := range grantClients {
		l.group.Go(func() { l.keepConnected(ctx, c, i) })
	}
	l.group.Go(func() {
		start := time.Now()
		for i, name := range names {
			if !sleep(ctx, time.Until(start.Add(time.Duration(i+1)*grantInterval))) {
				return
			}
			go l.request(ctx, name) // not awaited, because ZooKeeper's calls cannot be canceled
		}
	})
	return l
}

// keepConnected creates the session of client i, and replaces it whenever it is lost.
func (l *grantLoad) keepConnected(ctx context.Context, c *cluster, i int) {
	set := func(s session) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.sessions[i] = s
	}
	for ctx.Err() == nil {
		s, err := c.connect(ctx, c.addresses(), holderTTL)
		if err != nil {
			sleep(ctx, grantInterval)
			continue
		}
		set(s)
		select {
		case <-s.lost():
		case <-ctx.Done():
		}
		set(nil)
		l.group.Go(func() { s.close(ctx) })
	}
}

func (l *grantLoad) request(ctx context.Context, name string) {
	l.mu.Lock()
	n, start := len(l.started), time.Now()
	s := l.sessions[n%grantClients]
	l.started = append(l.started, attempt{start, never})
	l.mu.Unlock()
	if s == nil {
		return
	}
	if _, err := s.acquire(ctx, name); err != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.started[n].latency = time.Since(start)
}

// attempts returns the attempts so far. Those in progress count as not granted.
func (l *grantLoad) attempts() []attempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.started)
}

func (l *grantLoad) stop() {
	l.cancel()
	l.group.Wait()
}
