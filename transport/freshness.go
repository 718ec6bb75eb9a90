package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/lease"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// errStale ends and rejects the watches of a member that misses the cluster's events. Every client
// retries it at another member.
var errStale error = staleError{}

type staleError struct{}

func (staleError) Error() string {
	return "this member is cut off from the leader or cannot keep up with it; resume the watch at another member"
}

func (staleError) Unwrap() error { return lease.ErrNotLeader }

const (
	// staleFactor times Config.Leaderless is how long a member may take to reach the leader's
	// revision. That outlasts a failover.
	staleFactor = 4
	// catchUpInterval is how often a member that is behind checks again.
	catchUpInterval = 100 * time.Millisecond
)

// freshness checks that a member with open watches receives the cluster's events, by comparing its
// revision with the leader's. Knowing a leader would not be enough, because heartbeats also reach a
// member whose disk hangs or whose responses are lost.
type freshness struct {
	forward *forwarder
	logger  *zap.Logger
	watched func() bool // reports whether a watch is open

	mu    sync.Mutex
	fresh context.Context // canceled while the member is stale
	end   context.CancelFunc
}

func newFreshness(forward *forwarder, logger *zap.Logger, watched func() bool) *freshness {
	f := &freshness{forward: forward, logger: logger, watched: watched}
	f.fresh, f.end = context.WithCancel(context.Background())
	return f
}

// whileFresh returns a context that is canceled with errStale once the member is stale, or
// errStale if it already is.
func (f *freshness) whileFresh(parent context.Context) (_ context.Context, stop func(), _ error) {
	f.mu.Lock()
	fresh := f.fresh
	f.mu.Unlock()
	if fresh.Err() != nil {
		return nil, nil, errStale
	}
	ctx, cancel := context.WithCancelCause(parent)
	detach := context.AfterFunc(fresh, func() { cancel(errStale) })
	return ctx, func() { detach(); cancel(nil) }, nil
}

// run checks the member until ctx is done. It makes no calls while the member is fresh and has no watches.
func (f *freshness) run(ctx context.Context) {
	for sleep(ctx, f.forward.leaderTimeout) {
		if !f.watched() || f.catchUp(ctx) || ctx.Err() != nil {
			continue
		}
		f.logger.Warn("ending watches, because this member is cut off from the leader or cannot keep up with it")
		f.end()
		for !f.catchUp(ctx) {
			if ctx.Err() != nil {
				return
			}
		}
		f.mu.Lock()
		f.fresh, f.end = context.WithCancel(context.Background())
		f.mu.Unlock()
		f.logger.Info("accepting watches again")
	}
}

// catchUp reports whether this member reaches the leader's current revision in time.
func (f *freshness) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, staleFactor*f.forward.leaderTimeout)
	defer cancel()
	revision, err := f.leaderRevision(ctx)
	for err != nil || f.forward.m.Status().Revision < revision {
		if !sleep(ctx, catchUpInterval) {
			return false
		}
		if err != nil {
			revision, err = f.leaderRevision(ctx)
		}
	}
	return true
}

// leaderRevision makes a linearizable read, which a leader without a majority cannot answer.
func (f *freshness) leaderRevision(ctx context.Context) (uint64, error) {
	const name = "any"
	conn, tenure, err := f.forward.cluster.Leader(ctx, laneCall)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(tenure, cancel)()
	if conn == nil {
		reply, err := f.forward.m.Do(ctx, &lease.LockRequest{Name: name})
		return reply.Revision, err
	}
	resp, err := pb.NewLockServiceClient(conn).Get(AsMember(ctx), &pb.GetRequest{Name: name})
	return resp.GetRevision(), err
}

// sleep returns false if ctx is done before d has passed.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// staleOr returns errStale if that has ended ctx, and otherwise err.
func staleOr(ctx context.Context, err error) error {
	if errors.Is(context.Cause(ctx), errStale) {
		return errStale
	}
	return err
}
