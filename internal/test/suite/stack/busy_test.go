package stack

import (
	"fmt"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/lease"
)

const (
	busyBursts  = "bursts of busy workers"
	batchPauses = "batches that waited for returning callers"
)

func hasBusyWorkers(seed uint64) bool { return seed%5 == 1 }

// startBusyWorkers takes locks back to back in bursts, so that the leader holds batches back during some faults.
func (w *world) startBusyWorkers() {
	const workers, pairs, rest = 3, 25, 4 * time.Second
	u := w.connect("busy", w.members[0])
	for worker := range workers {
		w.tasks.Go(func() {
			for sleep(w.ctx, rest-w.now()%rest) {
				w.count(busyBursts)
				for range pairs {
					lock, err := u.TryAcquire(w.ctx, fmt.Sprint("worker", worker), client.TTL(ttls[0]))
					if err != nil || lock.Release(w.ctx) != nil {
						break
					}
				}
			}
		})
	}
}

func (w *world) countBatchPauses(m *lease.Manager) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := int(m.BatchPauses()); n > 0 {
		w.tally[batchPauses] += n
	}
}
