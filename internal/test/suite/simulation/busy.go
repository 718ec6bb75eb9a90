package simulation

import (
	"fmt"
	"time"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Busy workers are active for busyFor in each busyPeriod, because their operations would dominate a run's cost.
const busyPeriod, busyFor = 5 * time.Second, 600 * time.Millisecond

// startBusyWorkers adds clients that take locks back to back, so that the leader holds batches back for them.
func (w *World) startBusyWorkers() {
	for id := 90; id < 94; id++ {
		c := newClient(w, id, 1)
		c.latency = 100
		w.clients = append(w.clients, c)
		go c.runBusily()
	}
}

func (c *client) runBusily() {
	defer close(c.done)
	for !c.closing() && c.sleep(busyPeriod-c.now()%busyPeriod) {
		for end := c.now() + busyFor; c.now() < end; {
			c.requests++
			id, name := c.w.id(c.id, c.requests), fmt.Sprint("busy/", c.id)
			g, _, ok := c.acquire(&acquisition{id: lease.RequestID(id), request: id, names: []string{name}, mode: machine.Exclusive, ttl: maxTTL})
			if !ok {
				break
			}
			c.release(0, name, uint64(g.Token))
		}
	}
}
