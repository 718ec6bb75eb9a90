package lease

import (
	"errors"

	"github.com/distlock/distlock/lease/machine"
)

var invalidToken = &InvalidError{Field: "token", Msg: "must be the token of the grant, which is never 0"}

func (r *ReleaseRequest) task(m *Manager) (task, error) {
	if r.Token == 0 {
		return nil, invalidToken
	}
	if r.To != 0 {
		if err := m.requireLevel(machine.LevelRecalls, "hand-overs"); err != nil {
			return nil, err
		}
	}
	if r.Lease == 0 || r.Name != "" {
		if err := checkName("name", r.Name); err != nil {
			return nil, err
		}
	}
	made := &struct { // one allocation
		call
		cmd machine.Release
	}{cmd: machine.Release{Caller: r.Caller, Lease: r.Lease, Name: r.Name, Token: r.Token, Request: r.Request}}
	if r.Lease == 0 || !m.store.Level().Supports(&made.cmd) {
		made.cmd.Request = 0
	}
	if r.To != 0 {
		return command(OpRelease, &machine.HandOver{Release: made.cmd, To: r.To}), nil
	}
	made.call.cmd, made.call.op, made.call.weight = &made.cmd, OpRelease, 1
	return &made.call, nil
}

func (r *ForceReleaseRequest) task(*Manager) (task, error) {
	if err := errors.Join(checkName("name", r.Name), checkText("by", r.By)); err != nil {
		return nil, first(err)
	}
	return command(OpForceRelease, &machine.ForceRelease{Caller: r.Caller, Name: r.Name, Token: r.Token, By: r.By}), nil
}

func (r *SetMetadataRequest) task(m *Manager) (task, error) {
	if err := m.requireLevel(machine.LevelRecalls, "changes of metadata"); err != nil {
		return nil, err
	}
	if r.Token == 0 {
		return nil, invalidToken
	}
	if r.Lease == 0 || r.Name != "" {
		if err := checkName("name", r.Name); err != nil {
			return nil, err
		}
	}
	if err := checkMetadata(r.Metadata); err != nil {
		return nil, err
	}
	return command(OpSetMetadata, &machine.SetMetadata{
		Caller: r.Caller, Lease: r.Lease, Name: r.Name, Token: r.Token, Metadata: sortedMetadata(r.Metadata), Replaces: r.Replaces,
	}), nil
}

// maxHandOverTargets bounds the waiters that one hand-over tries.
const maxHandOverTargets = 16

// setHandOverTargets names, in a hand-over, the waiters that can hear of the grant. When there are
// only others, they may be on their way back from a lost connection or leader.
func (l *loop) setHandOverTargets(c *machine.HandOver) error {
	var all []machine.RequestID
	l.m.store.Read(func(s *machine.Machine) {
		all = s.WaitersFor(&c.Release, c.To)
		for _, request := range all {
			if l.waiting.parked[place{c.To, request}] != nil && len(c.Waiters) < maxHandOverTargets {
				c.Waiters = append(c.Waiters, request)
			}
		}
	})
	if len(all) > 0 && len(c.Waiters) == 0 {
		return &Refusal{Reason: machine.ReasonWaiterAway, Lease: c.To, Name: c.Name, Token: c.Token}
	}
	return nil
}
