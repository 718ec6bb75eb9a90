package lease

import (
	"cmp"

	"github.com/distlock/distlock/lease/machine"
)

// This file validates the requests that grant and revoke a lease.

func (r *GrantLeaseRequest) task(m *Manager) (task, error) {
	err := cmp.Or(m.bounds.checkTTL(r.TTL), checkText("owner", r.Owner), checkMetadata(r.Metadata), checkRequestID(r.Request))
	if err != nil {
		return nil, err
	}
	c := newCall(OpGrantLease, &machine.GrantLease{
		Caller: r.Caller, Request: r.Request, TTL: machine.Duration(r.TTL), Owner: r.Owner, Metadata: sortedMetadata(r.Metadata),
	})
	c.weight += metadataWeight(r.Metadata)
	return c, nil
}

func (r *RevokeLeaseRequest) task(m *Manager) (task, error) {
	cmd := &machine.RevokeLease{
		Caller: r.Caller, Lease: r.Lease, By: r.By, Reason: r.Reason, Postpone: r.Postpone, Resume: r.Resume && !r.Postpone, HighestToken: r.HighestToken,
	}
	return newCall(OpRevokeLease, cmd), cmp.Or(checkText("by", r.By), checkString("reason", r.Reason, MaxReason))
}
