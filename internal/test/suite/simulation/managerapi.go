package simulation

import (
	"context"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// managerAPI exposes the manager operations that the simulated clients use as typed methods.
type managerAPI struct{ *lease.Manager }

func (w managerAPI) Acquire(ctx context.Context, r lease.AcquireRequest) (grantedHold, error) {
	reply, err := w.Do(ctx, &r)
	if err != nil {
		return grantedHold{}, err
	}
	return grantedHold{Hold: *reply.Hold, TTL: reply.TTL}, nil
}

func (w managerAPI) Release(ctx context.Context, r lease.ReleaseRequest) error {
	_, err := w.Do(ctx, &r)
	return err
}

func (w managerAPI) Abandon(ctx context.Context, id lease.ID, request lease.RequestID, unused bool) error {
	_, err := w.Do(ctx, &lease.AbandonRequest{Lease: id, Requests: []lease.RequestID{request}, Unused: unused})
	return err
}

func (w managerAPI) GrantLease(ctx context.Context, r lease.GrantLeaseRequest) (lease.ID, error) {
	reply, err := w.Do(ctx, &r)
	return reply.Lease, err
}

func (w managerAPI) RevokeLease(ctx context.Context, id lease.ID, by string) error {
	_, err := w.Do(ctx, &lease.RevokeLeaseRequest{Lease: id, By: by})
	return err
}

func (w managerAPI) ForceRelease(ctx context.Context, name string, token fence.Token, by string) error {
	_, err := w.Do(ctx, &lease.ForceReleaseRequest{Name: name, Token: token, By: by})
	return err
}

// KeepAlive renews one lease and returns its recalled holds.
func (w managerAPI) KeepAlive(ctx context.Context, id lease.ID) (lease.KeepAlive, []lease.Recall, error) {
	reply, err := w.Do(ctx, &lease.KeepAliveRequest{Leases: []lease.ID{id}, Recalls: true})
	if err != nil {
		return lease.KeepAlive{}, nil, err
	}
	return reply.KeptAlive.Leases[0], reply.KeptAlive.Recalls[id], nil
}

func (w managerAPI) Recall(ctx context.Context, name string, within time.Duration, to lease.ID) error {
	_, err := w.Do(ctx, &lease.RecallRequest{Name: name, Within: within, To: to, By: "operator"})
	return err
}

func (w managerAPI) SetValue(ctx context.Context, token fence.Token, name, value string, replaces uint64) (uint64, error) {
	reply, err := w.Do(ctx, &lease.SetMetadataRequest{Name: name, Token: token, Metadata: []machine.Meta{{Key: "value", Value: value}}, Replaces: replaces})
	return reply.Revision, err
}

func (w managerAPI) Lock(ctx context.Context, name string) (lease.LockInfo, uint64, error) {
	reply, err := w.Do(ctx, &lease.LockRequest{Name: name})
	if err != nil {
		return lease.LockInfo{}, 0, err
	}
	return *reply.Lock, reply.Revision, nil
}

// grantedHold is a hold with its lease's TTL.
type grantedHold struct {
	machine.Hold
	TTL time.Duration
}
