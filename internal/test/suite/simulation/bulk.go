package simulation

import (
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock/internal/test/kit/invariants"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

const (
	bulkCommand = "bulk revocation" // the operator's command that I13 checks
	bulkLocks   = 6
)

// runBulkRevocations plays a bulk revocation every few seconds, each on locks of its own.
func (c *client) runBulkRevocations() {
	defer close(c.done)
	for c.sleep(time.Duration(c.rng.IntN(8000))*time.Millisecond) && !c.quiet() {
		c.revokeInBulk()
	}
}

// revokeInBulk revokes a holder and its waiter in two passes. A bystander tries their locks after each request.
func (c *client) revokeInBulk() {
	var leases [3]lease.ID
	for i := range leases {
		var err error
		if leases[i], err = c.grantLease(maxTTL); err != nil {
			return
		}
	}
	holder, waiter, bystander := leases[0], leases[1], leases[2]
	var id lease.RequestID
	request := func(under lease.ID, lock int) *acquisition {
		id++
		return &acquisition{
			lease: under, id: id, request: uint64(under)<<40 | uint64(id), names: []string{fmt.Sprint("bulk/", holder, "/", lock)},
			mode: []lease.Mode{machine.Exclusive, machine.Shared}[c.rng.IntN(2)],
		}
	}
	for lock := range bulkLocks {
		c.acquire(request(holder, lock))
	}
	for _, under := range []lease.ID{waiter, bystander, waiter, waiter} {
		w := request(under, c.rng.IntN(bulkLocks/2))
		c.send(func(ctx context.Context, m *lease.Manager) (any, error) { return c.serveAcquire(ctx, m, w, maxTTL) })
	}
	selected := []lease.ID{holder, waiter}
	for _, target := range selected {
		c.record(invariants.Event{Kind: invariants.Selected, Lease: uint64(target), By: bulkCommand})
	}
	for _, target := range selected {
		c.callUntilDone(bulkRevocation(target, true), nil)
		c.acquire(request(bystander, c.rng.IntN(bulkLocks/2)))
	}
	for _, target := range selected {
		c.send(bulkRevocation(target, false)) // its response waits for the last step
		c.acquire(request(bystander, c.rng.IntN(bulkLocks/2)))
	}
	for _, target := range selected {
		c.callUntilDone(bulkRevocation(target, false), nil)
	}
}

// send makes one attempt without waiting for its response.
func (c *client) send(fn func(context.Context, *lease.Manager) (any, error)) {
	at := c.nodeIndex
	c.call(time.Millisecond, lease.ErrDetached, fn, nil)
	c.nodeIndex = at
}

func bulkRevocation(id lease.ID, isFirstPass bool) func(context.Context, *lease.Manager) (any, error) {
	return func(ctx context.Context, m *lease.Manager) (any, error) {
		return m.Do(ctx, &lease.RevokeLeaseRequest{Lease: id, By: bulkCommand, Postpone: isFirstPass, Resume: !isFirstPass})
	}
}
