package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	holderPrefix = "holder-"
	// These limits keep new holders from delaying the renewals of the others.
	joinsPerSecond  = 500
	concurrentJoins = 64
)

// crowdSystem is a system that the crowd comparison supports.
type crowdSystem interface {
	system
	// withTransport returns a copy whose servers and clients use t.
	withTransport(t transport) crowdSystem
	// heldLocks returns the names that have a holder and begin with prefix.
	heldLocks(ctx context.Context, addresses []string, prefix string) (map[string]bool, error)
}

// crowd is many holders, each with its own client and one lock.
type crowd struct {
	system    crowdSystem
	addresses []string
	ttl       time.Duration
	holders   []holder
}

type holder struct {
	session
	lock string
}

// joinPeriod returns the time over which n holders start. It is a multiple of the renewal interval, so that their
// renewals are spread evenly.
func joinPeriod(n int, ttl time.Duration) time.Duration {
	interval := ttl / 3
	return interval * time.Duration(math.Ceil(float64(n)/joinsPerSecond/interval.Seconds()))
}

// fill adds holders until there are size of them. The caller must call close even if it fails.
func (c *crowd) fill(ctx context.Context, size int) error {
	added := make([]holder, size-len(c.holders))
	began, period := time.Now(), joinPeriod(len(added), c.ttl)
	group, starting := errgroup.WithContext(ctx)
	group.SetLimit(concurrentJoins)
	for i := range added {
		if !sleep(starting, period*time.Duration(i)/time.Duration(len(added))-time.Since(began)) {
			break
		}
		group.Go(func() error {
			s, err := c.system.connect(ctx, c.addresses, c.ttl)
			if err != nil {
				return err
			}
			added[i] = holder{s, holderPrefix + freshName()}
			_, err = s.acquire(starting, added[i].lock)
			return err
		})
	}
	err := group.Wait()
	c.holders = append(c.holders, slices.DeleteFunc(added, func(h holder) bool { return h.session == nil })...)
	if err != nil {
		return fmt.Errorf("starting the holders: %w", err)
	}
	return ctx.Err()
}

// removeLost closes and counts the holders whose client reports a loss, or whose lock the servers do not list.
func (c *crowd) removeLost(ctx context.Context) (int, error) {
	held, err := c.system.heldLocks(ctx, c.addresses, holderPrefix)
	if err != nil {
		return 0, fmt.Errorf("listing the locks: %w", err)
	}
	var lost []session
	c.holders = slices.DeleteFunc(c.holders, func(h holder) bool {
		if held[h.lock] && !isLost(h) {
			return false
		}
		lost = append(lost, h)
		return true
	})
	for batch := range slices.Chunk(lost, concurrentJoins) {
		closeAll(ctx, batch)
	}
	return len(lost), nil
}

func (c *crowd) close(ctx context.Context) { closeAll(ctx, c.holders) }
