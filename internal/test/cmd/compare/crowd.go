package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	holderPrefix    = "holder-"
	joinsPerSecond  = 500
	concurrentJoins = 64 // in each worker
)

// crowdSystem is a system that the crowd comparison supports.
type crowdSystem interface {
	system
	// withTransport returns a copy whose servers and clients use t.
	withTransport(t transport) crowdSystem
	// heldLocks returns the names that have a holder and begin with prefix.
	heldLocks(ctx context.Context, addresses []string, prefix string) (map[string]bool, error)
}

// crowd is the holders in one worker process, each with its own client and one lock. Its methods are called
// through net/rpc, one at a time. They need no context, because the parent cancels them by killing the process.
type crowd struct {
	workerConfig
	system  crowdSystem
	holders []holder
	counter trafficCounter

	mu     sync.Mutex // guards holders and rushed once Rush has been called
	rushed Census
}

// Census counts a crowd. It is exported because net/rpc requires that.
type Census struct {
	Started, Joined, Lost int
	LastJoin              time.Duration // since Rush
}

// none is an unused argument or reply.
type none = struct{}

type holder struct {
	session
	lock string
}

// joinPeriod returns the time over which n holders start. It is a multiple of the renewal interval, so that their
// renewals are spread evenly.
func joinPeriod(n int, perSecond float64, ttl time.Duration) time.Duration {
	interval := ttl / 3
	return interval * time.Duration(math.Ceil(float64(n)/perSecond/interval.Seconds()))
}

// Fill adds holders until there are n.
func (c *crowd) Fill(n int, _ *none) error {
	ctx := context.Background()
	added := make([]holder, n-len(c.holders))
	began, period := time.Now(), joinPeriod(len(added), c.JoinRate, c.TTL)
	group, starting := errgroup.WithContext(ctx)
	group.SetLimit(concurrentJoins)
	for i := range added {
		if !sleep(starting, period*time.Duration(i)/time.Duration(len(added))-time.Since(began)) {
			break
		}
		group.Go(func() (err error) {
			added[i], err = c.join(ctx, starting)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("starting the holders: %w", err)
	}
	c.holders = append(c.holders, added...)
	return nil
}

// join starts a holder, whose session ends with ctx.
func (c *crowd) join(ctx, acquiring context.Context) (holder, error) {
	s, err := c.system.connect(ctx, c.Addresses, c.TTL)
	if err != nil {
		return holder{}, err
	}
	h := holder{s, fmt.Sprint(holderPrefix, os.Getpid(), "-", freshName())}
	_, err = s.acquire(acquiring, h.lock)
	return h, err
}

// Rush starts n holders at once, and returns without waiting. Each one keeps trying, as a service would. Afterward, only Count may use the holders.
func (c *crowd) Rush(n int, _ *none) error {
	began := time.Now()
	c.rushed.Started = n
	for range n {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Hour) // replaces distlock's timeout for a call
			defer cancel()
			h, err := c.join(ctx, ctx)
			for err != nil {
				if h.session != nil {
					h.close(ctx)
				}
				time.Sleep(time.Second)
				h, err = c.join(ctx, ctx)
			}
			c.mu.Lock()
			c.holders = append(c.holders, h)
			c.rushed.LastJoin = time.Since(began)
			c.mu.Unlock()
			<-h.lost()
		}()
	}
	return nil
}

// Count returns how many holders have joined, and how many of their clients report a loss.
func (c *crowd) Count(_ none, count *Census) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	*count = c.rushed
	count.Joined = len(c.holders)
	for _, h := range c.holders {
		if isLost(h) {
			count.Lost++
		}
	}
	return nil
}

// RemoveLost closes and counts the holders whose client reports a loss, or whose lock is not held.
func (c *crowd) RemoveLost(held map[string]bool, count *int) error {
	var lost []session
	c.holders = slices.DeleteFunc(c.holders, func(h holder) bool {
		if held[h.lock] && !isLost(h) {
			return false
		}
		lost = append(lost, h)
		return true
	})
	var closing sync.WaitGroup
	for _, s := range lost {
		time.Sleep(time.Duration(float64(time.Second) / c.JoinRate)) // closing sends a request
		closing.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			s.close(ctx)
		})
	}
	closing.Wait()
	*count = len(lost)
	return nil
}

// ResetTraffic returns the traffic of all holders since the last call.
func (c *crowd) ResetTraffic(_ none, total *Traffic) (err error) {
	*total, err = c.counter.reset()
	return err
}
