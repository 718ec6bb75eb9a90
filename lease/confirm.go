package lease

import (
	"errors"

	"github.com/distlock/distlock/lease/machine"
)

// confirmations is the part of the loop that confirms that this node still
// leads, before it answers a renewal or a read.
type confirmations struct {
	number     uint64 // of the current round
	confirming bool
	unasked    []*confirmation // arrived since the round in flight began
	asked      []*confirmation
}

// confirmation is a renewal or read that waits until it is certain that this
// node still leads.
type confirmation struct {
	requester
	reply Reply
	first func(l *loop) bool      // of a renewal: reports true when it must wait for the log, which then answers it; may be nil
	then  func(l *loop, r *Reply) // fills the reply, on the loop
	idle  *call                   // a command that would change nothing, see confirmIfIdle; nil for reads and renewals
}

func (c *confirmation) handle(l *loop) {
	if err := l.servingErr(); err != nil {
		c.answer(l, err)
		return
	}
	l.rounds.unasked = append(l.rounds.unasked, c)
}

func (c *confirmation) answer(l *loop, err error) {
	if c.idle != nil {
		c.idle.confirmed(l, err)
		return
	}
	if err == nil {
		c.then(l, &c.reply)
	} else {
		c.reply.Err = err
	}
	c.respond(l, &c.reply)
}

// confirmIfIdle treats a command that would change nothing as a read, and reports
// whether it did. A policy lets every caller send releases, so a caller without
// permissions could otherwise fill the log with them.
func (l *loop) confirmIfIdle(c *call) bool {
	if by := machine.CallerOf(c.cmd); by == nil || !by.Apart || c.acquires() {
		return false
	}
	if _, idle := l.m.store.idle(c.cmd, c.cannotAcquire); !idle {
		return false
	}
	l.rounds.unasked = append(l.rounds.unasked, &confirmation{idle: c})
	return true
}

// confirmed answers such a command, unless it would change something by now.
func (c *call) confirmed(l *loop, err error) {
	if err != nil {
		c.fail(l, err)
		return
	}
	r, idle := l.m.store.idle(c.cmd, c.cannotAcquire)
	switch {
	case !idle:
		c.admit(l)
	case r.Refusal != nil:
		c.answer(l, &r, r.Refusal)
	default:
		c.answer(l, &r, nil)
	}
}

// Idle reports whether an operation would change nothing, because its caller has
// nothing of what it names and may not end it either. It is what this node knows.
func (m *Manager) Idle(op Operation) bool {
	t, err := op.task(m)
	if err != nil {
		return false
	}
	var calls []*call
	switch t := t.(type) {
	case *call:
		calls = append(calls, t)
	case *callGroup:
		calls = t.calls
	}
	for _, c := range calls {
		if _, idle := m.store.idle(c.cmd, c.cannotAcquire); !idle {
			return false
		}
	}
	return len(calls) > 0
}

// confirm begins a round of confirmation for everything that has arrived.
func (l *loop) confirm() {
	q := &l.rounds
	if q.confirming || len(q.unasked) == 0 {
		return
	}
	q.number++
	q.confirming = true
	q.asked, q.unasked = q.unasked, nil
	round := q.number
	l.m.log.Confirm(l.term, func(err error) { l.m.inbox.put(&confirmed{round, err}) })
}

// confirmed is the answer of the log to a round of confirmation.
type confirmed struct {
	round uint64
	err   error
}

func (c *confirmed) handle(l *loop) {
	q := &l.rounds
	// A change of leadership may have cut the round short. Then nobody waits for
	// it, and it must not vouch for calls that arrived after it began.
	if !q.confirming || c.round != q.number || l.failed != nil {
		return
	}
	q.confirming = false
	err := c.err
	if errors.Is(err, ErrNotLeader) {
		err = &NotLeaderError{Hint: l.hint}
	}
	asked := q.asked
	q.asked = nil
	for _, q := range asked {
		if err != nil || q.first == nil || !q.first(l) {
			q.answer(l, err)
		}
	}
}

// newConfirmation returns the task for a read.
func newConfirmation(op Op, then func(l *loop, r *Reply)) *confirmation {
	return &confirmation{requester: requester{weight: 1}, reply: Reply{Op: op}, then: then}
}
