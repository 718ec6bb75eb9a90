package lease

import (
	"errors"
	"slices"

	"github.com/distlock/distlock/lease/machine"
)

const (
	maxAbandoned = 4096 // requests in one AbandonRequest
	abandonChunk = 256  // in one command
)

var invalidRequest = &InvalidError{Field: "request_id", Msg: "must be the request id of the acquisition, from 1 to 2^63-1"}

func (r *AbandonRequest) task(m *Manager) (task, error) {
	switch {
	case len(r.Requests) > maxAbandoned:
		return nil, &InvalidError{Field: "request_ids", Msg: "must be at most 4096"}
	case r.EndLease && r.Lease == 0:
		return nil, &InvalidError{Field: "lease_id", Msg: "must be the lease to end"}
	case len(r.Requests) == 0 && !r.EndLease:
		return nil, invalidRequest
	}
	for _, id := range r.Requests {
		if id == 0 || id >= machine.AnonymousRequest {
			return nil, invalidRequest
		}
	}
	var list []*call
	if !m.store.Level().Supports(&machine.AbandonAll{}) || len(r.Requests) == 1 && !r.EndLease {
		for _, id := range r.Requests {
			list = append(list, command(OpAbandon, &machine.Abandon{Caller: r.Caller, Lease: r.Lease, Request: id}))
		}
		if r.EndLease {
			list = append(list, command(OpAbandon, &machine.RevokeLease{Caller: r.Caller, Lease: r.Lease}))
		}
	} else {
		for chunk := range slices.Chunk(r.Requests, abandonChunk) {
			list = append(list, command(OpAbandon, &machine.AbandonAll{Caller: r.Caller, Lease: r.Lease, Requests: slices.Clone(chunk)}))
		}
		if r.EndLease {
			list = append(list, command(OpAbandon, &machine.AbandonAll{Caller: r.Caller, Lease: r.Lease, EndLease: true}))
		}
	}
	if r.CannotAcquire {
		for _, c := range list {
			c.editExtras().cannotAcquire = true
		}
	}
	if len(list) == 1 {
		if c := list[0]; r.Call != 0 {
			c.key, c.editExtras().serial = waiter{lease: r.Lease, request: r.Requests[0]}, r.Call
		}
		return list[0], nil
	}
	return &callGroup{requester: requester{weight: 1 + int64(len(r.Requests))/64}, calls: list}, nil
}

// callGroup is the commands of one operation, which is done when all of them
// are.
type callGroup struct {
	requester
	calls []*call
	open  int   // not done yet
	err   error // of a command that was not done, or may have been
	broke bool
	locks []string // that were broken
}

func (s *callGroup) handle(l *loop) {
	s.open = len(s.calls)
	for _, c := range s.calls {
		c.editExtras().part = s
		c.handle(l)
	}
}

func (s *callGroup) answer(l *loop, op Op, r *machine.Result, err error) {
	s.broke, s.locks = s.broke || r.Broke, append(s.locks, r.BrokenLocks...)
	if err != nil && !errors.Is(s.err, ErrOutcomeUnknown) {
		s.err = err
	}
	if s.open--; s.open == 0 {
		s.respond(l, &Reply{Op: op, Err: s.err, Broke: s.broke, BrokenLocks: s.locks})
	}
}
