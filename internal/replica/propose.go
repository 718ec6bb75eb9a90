package replica

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Propose implements lease.Log.
func (r *Replica) Propose(batch machine.Batch, done func(machine.Outcome, error)) {
	r.proposer.propose(batch, done)
}

// proposer submits batches to raft and reports their outcomes in order.
type proposer struct {
	*core
	queue    chan proposal // in flight
	deferred atomic.Int32  // how many of them have no future yet
	closing  sync.RWMutex  // read-locked to propose, locked to close the queue

	mu        sync.Mutex
	abandoned chan struct{} // closed and replaced by abandon
}

// proposal is an entry in flight. The first changes to a restored history are deferred: they
// get their future only after markServed, which must not block the caller of Propose.
type proposal struct {
	entry     []byte
	at        time.Time
	future    raft.ApplyFuture
	done      func(machine.Outcome, error)
	abandoned <-chan struct{}
}

// abandon ends the proposals in flight with an unknown outcome, so that their clients move to the next
// leader instead of waiting for a stalled disk. The manager must already know that it no longer leads,
// because it will miss their events.
func (p *proposer) abandon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.abandoned)
	p.abandoned = make(chan struct{})
}

func (p *proposer) propose(batch machine.Batch, done func(machine.Outcome, error)) {
	next := proposal{entry: machine.AppendBatch(make([]byte, 0, 64*len(batch.Commands)), &batch), at: time.Now(), done: done}
	p.mu.Lock()
	next.abandoned = p.abandoned
	p.mu.Unlock()
	p.closing.RLock()
	defer p.closing.RUnlock()
	if isClosed(p.life.stopping) {
		done(machine.Outcome{}, lease.ErrNotLeader)
		return
	}
	if p.deferred.Load() == 0 && (!p.dir.identity().Unserved || onlyGrace(batch.Commands)) {
		next.future = p.raft.Apply(next.entry, 0)
	} else {
		p.deferred.Add(1)
	}
	p.queue <- next
}

// onlyGrace reports whether commands only count down the grace period, which does not mark a
// history as served.
func onlyGrace(commands []machine.Command) bool {
	for _, c := range commands {
		if _, ok := c.(*machine.Grace); !ok {
			return false
		}
	}
	return true
}

// close begins the node's shutdown and stops accepting proposals. It returns false if it was called before.
func (p *proposer) close() bool {
	p.closing.Lock()
	defer p.closing.Unlock()
	first := p.life.close()
	if first {
		close(p.queue)
	}
	return first
}

// reportOutcomes reports the outcome of each proposal, in order, until the queue is closed.
func (p *proposer) reportOutcomes() {
	for first := range p.queue {
		if first.future != nil {
			first.done(p.outcome(first))
			continue
		}
		// Submit all deferred proposals before reporting any. Otherwise each would wait for the disk
		// separately, for as long as new ones arrive.
		list := []proposal{p.submitDeferred(first)}
		for p.deferred.Load() > 0 {
			list = append(list, p.submitDeferred(<-p.queue))
		}
		for _, next := range list {
			next.done(p.outcome(next))
		}
	}
}

// submitDeferred marks the history as served and gives a proposal its future, unless it has one.
// The future stays nil if the node stops first.
func (p *proposer) submitDeferred(next proposal) proposal {
	if next.future != nil {
		return next
	}
	defer p.deferred.Add(-1)
	marked := make(chan error, 1)
	p.life.group.Go(func() { marked <- p.markServed() }) // keeps the directory locked until the write returns
	select {
	case err := <-marked:
		if err != nil {
			p.life.fail(err)
		} else {
			next.future = p.raft.Apply(next.entry, 0)
		}
	case <-p.life.stopping:
	}
	return next
}

const transferRetryPause = 10 * time.Millisecond

func (p *proposer) outcome(next proposal) (machine.Outcome, error) {
	future := next.future
	if future == nil {
		return machine.Outcome{}, lease.ErrNotLeader
	}
	if err := p.waitUnless(next.abandoned, func() raft.Future { return future }); err != nil {
		if errors.Is(err, raft.ErrLeadershipTransferInProgress) { // the manager still leads, and would retry in a busy loop
			p.life.sleep(time.Until(next.at.Add(transferRetryPause)))
		}
		if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return machine.Outcome{}, lease.ErrNotLeader
		}
		return machine.Outcome{}, fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, err)
	}
	out, ok := future.Response().(machine.Outcome)
	if !ok { // the entry could not be applied, and the node is stopping
		return machine.Outcome{}, lease.ErrOutcomeUnknown
	}
	return out, nil
}
