package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/distlock/distlock/internal/server/auth"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
	original "github.com/distlock/distlock/proto/distlock"
)

// originalService implements the protocol of the original Python tool, using declared locks
// in the same state machine.
type originalService struct {
	original.UnimplementedDistlockServer
	executor
}

// do is like execute, but errors call the lock name "key", as the original protocol does.
func (s *originalService) do(ctx context.Context, op lease.Operation) (lease.Reply, error) {
	reply, err := s.execute(ctx, op)
	var invalid *lease.InvalidError
	if errors.As(err, &invalid) && invalid.Field == "name" {
		err = &lease.InvalidError{Field: "key", Msg: invalid.Msg}
	}
	return reply, err
}

const originalTTL = 60 * time.Second // used when the request specifies 0

func (s *originalService) CreateLock(ctx context.Context, r *original.Lock) (_ *original.EmptyResponse, err error) {
	_, err = s.do(ctx, &lease.DeclareRequest{Name: r.GetKey()})
	return &original.EmptyResponse{}, err
}

func (s *originalService) AcquireLock(ctx context.Context, r *original.AcquireLockRequest) (*original.Lock, error) {
	const maxSeconds = int64(lease.MaxDeclaredTTL / time.Second)
	ttl, past := originalTTL, time.Duration(0)
	switch seconds := r.GetExpiresInSeconds(); {
	case seconds < -maxSeconds || seconds > maxSeconds:
		return nil, &lease.InvalidError{Field: "expires_in_seconds", Msg: fmt.Sprintf("must be between %d and %d, got %d", -maxSeconds, maxSeconds, seconds)}
	case seconds > 0:
		ttl = time.Duration(seconds) * time.Second
	case seconds < 0: // granted, but already expired
		ttl, past = time.Millisecond, time.Duration(-seconds)*time.Second
	}
	reply, err := s.do(ctx, &lease.AcquireRequest{
		Names: []string{r.GetKey()}, Mode: machine.Exclusive, TTL: ttl, Declared: true, Owner: "original client",
		Unaware: true, // a maximum hold time must not end the hold before expires_at
	})
	var held *lease.HeldError
	switch {
	case errors.As(err, &held):
		return &original.Lock{Key: r.GetKey(), Clock: int64(held.Refusal.Clock), ExpiresAt: expiresAt(held.Refusal.ExpiresAt)}, nil
	case err != nil:
		return nil, err
	}
	g := reply.Hold
	out := &original.Lock{
		Key: r.GetKey(), Acquired: true, Clock: int64(g.Locks[0].Clock), ExpiresAt: expiresAt(g.Since + int64(ttl)),
	}
	if past > 0 {
		out.ExpiresAt = expiresAt(g.Since - int64(past))
		_, err = s.do(ctx, &lease.ReleaseClockRequest{Name: r.GetKey(), Clock: g.Locks[0].Clock})
	}
	return out, err
}

func expiresAt(ns int64) *timestamppb.Timestamp {
	if ns == 0 {
		return &timestamppb.Timestamp{} // the epoch: never acquired
	}
	return timestamp(ns)
}

func (s *originalService) ReleaseLock(ctx context.Context, r *original.Lock) (_ *original.EmptyResponse, err error) {
	// No lock has a negative clock. It converts to a huge number and is rejected, and the error
	// shows the clock as the client sent it.
	_, err = s.do(ctx, &lease.ReleaseClockRequest{Name: r.GetKey(), Clock: uint64(r.GetClock())})
	var refusal *lease.Refusal
	if errors.As(err, &refusal) && refusal.Reason == machine.ReasonClockDisagrees {
		return nil, status.Errorf(codes.Aborted, "Could not release lock: Tried to release lock at clock %d, but given clock %d. Perhaps client is out of sync?", refusal.Clock, r.GetClock())
	}
	return &original.EmptyResponse{}, err
}

func (s *originalService) GetLock(ctx context.Context, r *original.Lock) (*original.Lock, error) {
	reply, err := s.do(ctx, &lease.LockRequest{Name: r.GetKey()})
	if err != nil {
		return nil, err
	}
	if !reply.Lock.Declared {
		return nil, &lease.Refusal{Reason: machine.ReasonLockNotDeclared, Name: r.GetKey()}
	}
	return originalLock(*reply.Lock), nil
}

func originalLock(k lease.LockInfo) *original.Lock {
	return &original.Lock{Key: k.Name, Acquired: k.HolderCount > 0, Clock: int64(k.Clock), ExpiresAt: expiresAt(k.ExpiresAt)}
}

func (s *originalService) ListLocks(ctx context.Context, _ *original.EmptyRequest) (*original.Locks, error) {
	type entry struct {
		*original.Lock
		created uint64
	}
	c := callerOf(ctx)
	if err := c.mayList("", false); err != nil {
		return nil, err
	}
	view, err := s.m.View(ctx)
	if err != nil {
		return nil, err
	}
	var all []entry
	for from, more := c.rights.Next(auth.Read, ""); more; yieldToOthers(ctx) {
		list, last, hasMore := view.Select(lease.LockFilter{Declared: true}, from, listChunk)
		for _, k := range list {
			if c.rights.May(auth.Read, k.Name) {
				all = append(all, entry{originalLock(k), k.Created})
			}
		}
		if more = hasMore; more {
			from, more = c.rights.Next(auth.Read, successor(last)) // skip locks that the caller may not read
		}
	}
	// The view is sorted by name, but the original Python tool lists locks in creation order.
	slices.SortStableFunc(all, func(a, b entry) int { return cmp.Compare(a.created, b.created) })
	out := &original.Locks{Locks: make([]*original.Lock, len(all))}
	for i, k := range all {
		out.Locks[i] = k.Lock
	}
	return out, nil
}

func (s *originalService) DeleteLock(ctx context.Context, r *original.Lock) (_ *original.EmptyResponse, err error) {
	_, err = s.do(ctx, &lease.UndeclareRequest{Name: r.GetKey()})
	return &original.EmptyResponse{}, err
}
