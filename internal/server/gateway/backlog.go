package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// These limits count results: one for each operation, and one for each ID in a renewal. Until its
// client has read it, a result occupies about 1 KB on the leader and in the gateway together.
const (
	minBacklog   = 256    // a socket may always have this many pending
	maxBacklog   = 8192   // and at most this many
	totalBacklog = 32_768 // above it, all sockets are held to minBacklog
	// crowdedBacklog includes waits. Above it, a client gets only contendedTimeout to read a response.
	crowdedBacklog = 2 * totalBacklog
)

// backlogs sums the pending results of all sockets.
type backlogs struct{ prompt, waiting atomic.Int64 }

func (all *backlogs) isCrowded() bool { return all.prompt.Load()+all.waiting.Load() > crowdedBacklog }

// backlog limits the results that one socket has requested and not yet written to its client. A
// socket waits only for its own results, so one that is never read cannot block another.
type backlog struct {
	all    *backlogs
	shrunk chan struct{} // has a buffer of one

	mu      sync.Mutex
	pending map[uint64]tally // by operation ID
	prompt  int64
}

// tally counts the pending operations with one ID, because a client may reuse it, and their results.
// Waits are separate: they must not block other operations, such as the release that ends them.
type tally struct{ operations, prompt, waiting int64 }

func newBacklog(all *backlogs) *backlog {
	return &backlog{all: all, shrunk: make(chan struct{}, 1), pending: make(map[uint64]tally)}
}

func tallyOf(op *pb.Operation) tally {
	if isLongLived(op.GetAcquire()) {
		return tally{operations: 1, waiting: 1}
	}
	renewal := op.GetKeepAlive()
	return tally{operations: 1, prompt: int64(1 + len(renewal.GetLeaseIds()) + len(renewal.GetRequestIds()))}
}

// admit waits until the first operation fits, and returns how many operations it has admitted.
func (b *backlog) admit(ctx context.Context, ops []*pb.Operation) (int, error) {
	for {
		if n := b.tryAdmit(ops); n > 0 || len(ops) == 0 {
			return n, nil
		}
		select {
		case <-b.shrunk:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func (b *backlog) tryAdmit(ops []*pb.Operation) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, op := range ops {
		if op.GetCancel() != nil { // it has no result
			continue
		}
		d := tallyOf(op)
		if !b.fits(d.prompt) {
			return i
		}
		b.add(op.GetId(), d)
	}
	return len(ops)
}

func (b *backlog) fits(results int64) bool {
	if results == 0 || b.prompt == 0 || b.prompt+results <= minBacklog {
		return true
	}
	return b.prompt+results <= maxBacklog && b.all.prompt.Load()+results <= totalBacklog
}

// add changes the counts for an ID. The caller must hold mu.
func (b *backlog) add(id uint64, d tally) {
	old := b.pending[id]
	if sum := (tally{old.operations + d.operations, old.prompt + d.prompt, old.waiting + d.waiting}); sum.operations > 0 {
		b.pending[id] = sum
	} else {
		delete(b.pending, id)
	}
	b.prompt += d.prompt
	b.all.prompt.Add(d.prompt)
	b.all.waiting.Add(d.waiting)
}

// written frees the results of answers. Operations that share an ID count as equal in size.
func (b *backlog) written(answers []*pb.Answer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, answer := range answers {
		if d, ok := b.pending[answer.GetId()]; ok {
			b.add(answer.GetId(), tally{-1, -d.prompt / d.operations, -d.waiting / d.operations})
		}
	}
	select {
	case b.shrunk <- struct{}{}:
	default:
	}
}

// close frees all results. Call it after the last admit has returned.
func (b *backlog) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id, d := range b.pending {
		b.add(id, tally{-d.operations, -d.prompt, -d.waiting})
	}
}
