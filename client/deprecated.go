package client

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/distlock/distlock/fence"
)

// This file keeps programs that use deprecated names compiling and working.

// CauseDeleted is the cause of a hold whose declared lock was undeclared.
//
// Deprecated: use CauseUndeclared.
const CauseDeleted = CauseUndeclared

// LeaseOwner overrides the client's owner for the new lease.
//
// Deprecated: use Owner.
func LeaseOwner(owner string) OwnerOption { return Owner(owner) }

// LeaseMetadata attaches metadata to the new lease.
//
// Deprecated: use Metadata.
func LeaseMetadata(m map[string]string) MetadataOption { return Metadata(m) }

// GrantID creates a lease and returns its ID. The client does not renew the lease.
//
// Deprecated: use Admin.Grant.
func (c *Client) GrantID(ctx context.Context, ttl time.Duration, opts ...GrantOption) (uint64, error) {
	return c.Admin().Grant(ctx, ttl, opts...)
}

// KeepAlive renews leases once and returns the TTL of each.
//
// Deprecated: use Admin.KeepAlive.
func (c *Client) KeepAlive(ctx context.Context, ids ...uint64) ([]time.Duration, error) {
	return c.Admin().KeepAlive(ctx, ids...)
}

// LeaseInfo returns a lease.
//
// Deprecated: use Admin.Lease.
func (c *Client) LeaseInfo(ctx context.Context, id uint64, opts ...ReadOption) (LeaseInfo, error) {
	return c.Admin().Lease(ctx, id, opts...)
}

// Leases returns all leases, ordered by ID.
//
// Deprecated: use Admin.Leases.
func (c *Client) Leases(ctx context.Context, opts ...ReadOption) iter.Seq2[LeaseInfo, error] {
	return c.Admin().Leases(ctx, opts...)
}

// Revoke ends a lease, and all holds under it are lost.
//
// Deprecated: use Admin.Revoke.
func (c *Client) Revoke(ctx context.Context, id uint64, by string) error {
	return c.Admin().Revoke(ctx, id, by)
}

// Release releases the hold with the given lock name and token.
//
// Deprecated: use Lock.Release, or Admin.Release for another client's hold.
func (c *Client) Release(ctx context.Context, name string, token fence.Token) error {
	return c.Admin().Release(ctx, name, token)
}

// ForceRelease breaks the hold with the given token, or every hold on the lock if token is 0.
//
// Deprecated: use Admin.ForceRelease.
func (c *Client) ForceRelease(ctx context.Context, name string, token fence.Token, by string) error {
	return c.Admin().ForceRelease(ctx, name, token, by)
}

// Status returns the server's status.
//
// Deprecated: use Admin.Status.
func (c *Client) Status(ctx context.Context) (Status, error) { return c.Admin().Status(ctx) }

// Backup writes a full backup to w.
//
// Deprecated: use Admin.Backup.
func (c *Client) Backup(ctx context.Context, w io.Writer) error { return c.Admin().Backup(ctx, w) }

// AddMember adds a node to the cluster as a learner, or records a member's new peer address.
//
// Deprecated: use Admin.AddMember.
func (c *Client) AddMember(ctx context.Context, id, peerAddress string) error {
	return c.Admin().AddMember(ctx, id, peerAddress)
}

// PromoteMember promotes a caught-up learner to a voter.
//
// Deprecated: use Admin.PromoteMember.
func (c *Client) PromoteMember(ctx context.Context, id string) error {
	return c.Admin().PromoteMember(ctx, id)
}

// RemoveMember removes a node from the cluster.
//
// Deprecated: use Admin.RemoveMember.
func (c *Client) RemoveMember(ctx context.Context, id string) error {
	return c.Admin().RemoveMember(ctx, id)
}

// TransferLeadership transfers leadership to another voter and returns its ID.
//
// Deprecated: use Admin.TransferLeadership.
func (c *Client) TransferLeadership(ctx context.Context, id string) (leader string, err error) {
	return c.Admin().TransferLeadership(ctx, id)
}
