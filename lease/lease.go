package lease

import (
	"errors"

	"github.com/distlock/distlock/lease/machine"
)

func (r *GrantLeaseRequest) task(m *Manager) (task, error) {
	if err := errors.Join(
		m.bounds.checkTTL(r.TTL), checkText("owner", r.Owner), checkMetadata(r.Metadata), checkRequestID(r.Request),
	); err != nil {
		return nil, first(err)
	}
	return command(OpGrantLease, &machine.GrantLease{
		Caller: r.Caller, Request: r.Request, TTL: machine.Duration(r.TTL), Owner: r.Owner, Metadata: sortedMetadata(r.Metadata),
	}), nil
}

func (r *RevokeLeaseRequest) task(*Manager) (task, error) {
	if err := checkText("by", r.By); err != nil {
		return nil, err
	}
	return command(OpRevokeLease, &machine.RevokeLease{Caller: r.Caller, Lease: r.Lease, By: r.By}), nil
}
