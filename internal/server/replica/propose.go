package replica

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// Propose implements lease.Log.
func (r *Replica) Propose(batch machine.Batch, done func(machine.Outcome, error)) {
	r.proposer.propose(batch, done)
}

// proposer submits batches to raft and reports their outcomes, both in order. Raft's queue fills up while
// the disk hangs, so a goroutine of its own submits them: the lease manager must keep renewing leases.
type proposer struct {
	*core
	unsubmitted chan *proposal
	unreported  chan *proposal
	closing     sync.RWMutex // read-locked to propose, locked to close the queues

	mu        sync.Mutex
	abandoned chan struct{} // closed and replaced by abandon
}

// maxProposals is the capacity of the proposer's queues. It is far more than the manager has in flight.
const maxProposals = 64

// proposal is an entry in flight.
type proposal struct {
	entry     []byte
	at        time.Time
	serves    bool                  // it is the kind of change that marks a restored history as served
	future    chan raft.ApplyFuture // receives one value
	done      func(machine.Outcome, error)
	abandoned <-chan struct{}
}

// notSubmitted is the future of a proposal that raft never saw.
type notSubmitted struct{ raft.ApplyFuture }

func (notSubmitted) Error() error { return raft.ErrNotLeader }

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
	next := &proposal{
		entry: machine.AppendBatch(make([]byte, 0, 64*len(batch.Commands)), &batch), at: time.Now(),
		serves: !onlyGrace(batch.Commands), future: make(chan raft.ApplyFuture, 1), done: done,
	}
	p.mu.Lock()
	next.abandoned = p.abandoned
	p.mu.Unlock()
	p.closing.RLock()
	defer p.closing.RUnlock()
	if isClosed(p.life.stopping) {
		done(machine.Outcome{}, lease.ErrNotLeader)
		return
	}
	p.unsubmitted <- next
	p.unreported <- next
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
		close(p.unsubmitted)
		close(p.unreported)
	}
	return first
}

// submitAll passes each proposal to raft, until the queue is closed.
func (p *proposer) submitAll() {
	for next := range p.unsubmitted {
		next.future <- p.submit(next)
	}
}

func (p *proposer) submit(next *proposal) raft.ApplyFuture {
	if next.serves && !p.awaitServed() {
		return notSubmitted{}
	}
	if isClosed(next.abandoned) { // it could commit after the manager has read the store again
		return notSubmitted{}
	}
	return p.raft.Apply(next.entry, 0)
}

// awaitServed runs markServed. It returns false if that fails, or if the node stops first.
func (p *proposer) awaitServed() bool {
	if !p.dir.identity().Unserved {
		return true
	}
	marked := make(chan error, 1)
	p.life.group.Go(func() { marked <- p.markServed() }) // keeps the directory locked until the write returns
	select {
	case err := <-marked:
		if err != nil {
			p.life.fail(err)
		}
		return err == nil
	case <-p.life.stopping:
		return false
	}
}

// reportOutcomes reports the outcome of each proposal, until the queue is closed.
func (p *proposer) reportOutcomes() {
	for next := range p.unreported {
		next.done(p.outcome(next))
	}
}

const transferRetryPause = 10 * time.Millisecond

func (p *proposer) outcome(next *proposal) (machine.Outcome, error) {
	var future raft.ApplyFuture
	select {
	case future = <-next.future:
	case <-next.abandoned:
		return machine.Outcome{}, fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, errStalled)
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
