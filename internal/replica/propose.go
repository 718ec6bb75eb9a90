package replica

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

type inFlight struct {
	entry  []byte // while it has no future, see Propose
	future raft.ApplyFuture
	done   func(machine.Outcome, error)
}

// Propose implements lease.Log.
func (r *Replica) Propose(batch machine.Batch, done func(machine.Outcome, error)) {
	entry := machine.AppendBatch(make([]byte, 0, 64*len(batch.Commands)), &batch)
	r.proposing.RLock()
	defer r.proposing.RUnlock()
	select {
	case <-r.closing:
		done(machine.Outcome{}, lease.ErrNotLeader)
		return
	default:
	}
	f := inFlight{entry: entry, done: done}
	if r.late.Load() == 0 && (!r.unserved() || onlyGrace(batch.Commands)) {
		f.future = r.raft.Apply(entry, 0)
	} else { // this history is to be noted as served first, and whoever proposes must not wait for the disk
		r.late.Add(1)
	}
	r.futures <- f // answer takes it
}

// onlyGrace reports whether commands only count the grace period: then the history is
// not served yet.
func onlyGrace(list []machine.Command) bool {
	for _, c := range list {
		if _, ok := c.(*machine.Grace); !ok {
			return false
		}
	}
	return true
}

// proposeLate notes that this history is served, and then proposes an entry that waited for
// that; nil when this node ends before.
func (r *Replica) proposeLate(entry []byte) raft.ApplyFuture {
	defer r.late.Add(-1)
	noted := make(chan error, 1)
	r.group.Add(1) // the directory stays locked until the write has ended
	go func() {
		defer r.group.Done()
		noted <- r.serves()
	}()
	select {
	case err := <-noted:
		if err == nil {
			return r.raft.Apply(entry, 0)
		}
		r.fail(err)
	case <-r.closing:
	}
	return nil
}

// answer waits for the proposals in flight, in order, and answers each
// proposer.
func (r *Replica) answer() {
	defer r.group.Done()
	for f := range r.futures {
		if f.future != nil {
			f.done(r.result(f.future))
			continue
		}
		// All that waits is proposed before the first is answered: otherwise each would wait
		// for the disk by itself, as long as others come meanwhile.
		f.future = r.proposeLate(f.entry)
		list := []inFlight{f}
		for r.late.Load() > 0 {
			next := <-r.futures
			if next.future == nil {
				next.future = r.proposeLate(next.entry)
			}
			list = append(list, next)
		}
		for _, f := range list {
			if f.future == nil {
				f.done(machine.Outcome{}, lease.ErrNotLeader)
			} else {
				f.done(r.result(f.future))
			}
		}
	}
}

func (r *Replica) result(future raft.ApplyFuture) (machine.Outcome, error) {
	if err := r.wait(func() raft.Future { return future }); err != nil {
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
