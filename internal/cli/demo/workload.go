package demo

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distlock/distlock/client"
)

const queueLock = "deploy/production"

// expectations says what healthy means for the workload.
const expectations = `
- {lock: ` + queueLock + `, runs-at-most: 30s}
- {lock: scheduler, vacant-at-most: 1m}
- {prefix: payments/, refused-at-most: 5%}
`

// job is one round of a worker. It returns once it has released its locks.
type job func(ctx context.Context, locks *client.Client)

// workload repeats jobs, so that the console and the command line have something to show.
type workload struct {
	cancel  context.CancelFunc
	workers sync.WaitGroup
}

func startWorkload(ctx context.Context, c *cluster) (*workload, error) {
	groups := []struct {
		owner   string
		workers int
		job     job
	}{
		{"deploy", 4, hold(queueLock, 2*time.Second)},
		{"training", 5, hold("gpus", 8*time.Second, client.Limit(3))},
		{"scheduler", 3, lead("scheduler", 30*time.Second)},
		{"compaction", 1, hold("payments/ledger", 40*time.Second)},
		{"settlement", 1, holdWhile("payments/settlement", hold("payments/ledger", 5*time.Second))},
		{"payout", 1, holdWhile("payments/payouts", hold("payments/settlement", 2*time.Second))},
		{"web", 8, sell},
		{"restock", 1, restock},
		{"outbox", 3, deliver},
	}
	w := &workload{}
	ctx, w.cancel = context.WithCancel(ctx)
	for _, group := range groups {
		for i := range group.workers {
			locks, err := c.connect(fmt.Sprintf("%s-%d", group.owner, i+1))
			if err != nil {
				w.stop()
				return nil, err
			}
			w.workers.Go(func() {
				for {
					group.job(ctx, locks)
					if !sleep(ctx, time.Second) {
						return
					}
				}
			})
		}
		sleep(ctx, 50*time.Millisecond) // the chain forms only if the groups start in order
	}
	return w, nil
}

func (w *workload) stop() {
	w.cancel()
	w.workers.Wait()
}

// sell briefly holds one of a few items.
func sell(ctx context.Context, locks *client.Client) {
	hold(fmt.Sprintf("inventory/sku-%d", 1+rand.N(3)), 100*time.Millisecond)(ctx, locks)
}

// restock blocks one item now and then, so that the sellers pile up behind it.
func restock(ctx context.Context, locks *client.Client) {
	hold("inventory/sku-2", 10*time.Second)(ctx, locks)
	sleep(ctx, 10*time.Second)
}

// deliver works on a share of the shards until the demo ends.
func deliver(ctx context.Context, locks *client.Client) {
	shards := client.FixedItems("africa", "america", "asia", "australia", "europe", "india")
	locks.Divide(ctx, "outbox", shards, func(ctx context.Context, _ string, _ *client.Lock) error {
		<-ctx.Done()
		return nil
	})
}

// hold returns a job that holds a lock for about d.
func hold(name string, d time.Duration, opts ...client.AcquireOption) job {
	return holdWhile(name, func(ctx context.Context, _ *client.Client) { sleep(ctx, d/2+rand.N(d)) }, opts...)
}

// holdWhile returns a job that runs another under a lock. It ignores errors, because the user is
// free to break its lock.
func holdWhile(name string, work job, opts ...client.AcquireOption) job {
	return func(ctx context.Context, locks *client.Client) {
		lock, err := locks.Acquire(ctx, name, opts...)
		if err != nil {
			return
		}
		defer lock.Release(ctx)
		working, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(lock.Context(), cancel)()
		work(working, locks)
	}
}

// lead returns a job that campaigns in an election, and resigns after a term of d.
func lead(name string, d time.Duration) job {
	return func(ctx context.Context, locks *client.Client) {
		address := fmt.Sprintf("10.0.0.%d:8080", 10+rand.N(90))
		locks.Elect(ctx, name, address, func(ctx context.Context, _ *client.Lock) error {
			sleep(ctx, d)
			return nil
		})
	}
}
