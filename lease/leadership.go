package lease

import (
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// lead handles a change of leadership. A log may leave out a loss that is
// followed by a gain; the gain then has another term.
func (l *loop) lead(change Leadership) {
	if !change.Leader {
		if l.leading {
			l.m.logger.Warn("lost the leadership", zap.Uint64("term", l.term), zap.String("leader", change.Hint))
		}
		l.leading, l.hint = false, change.Hint
		l.publishLeadership()
		l.failAll(&NotLeaderError{Hint: change.Hint})
		l.reset()
		return
	}
	if l.leading {
		if change.Term == l.term {
			l.handOver(change.Leaving)
			return
		}
		l.failAll(&NotLeaderError{})
	}
	// An earlier leader's deadlines are lost, except for the marks: every lease
	// gets its full TTL, every lock-delay its full length, every recalled hold the
	// longer of its time and the TTL, or what its mark says.
	l.reset()
	l.leading, l.term, l.hint = true, change.Term, ""
	now := l.now()
	l.ledSince = now
	var left machine.Duration // of the grace period
	l.wheel.now = uint64(now / tick)
	l.m.store.Read(func(s *machine.Machine) {
		l.counts, l.readAt, left = s.Counts(), s.Revision(), s.Grace()
		l.recalls.inherited = s.LastToken()
		l.leases = make(map[ID]*timer, l.counts.Leases)
		s.EachLease(func(id ID, ttl machine.Duration, lossy bool) bool {
			l.armLease(id, time.Duration(ttl), now)
			if lossy {
				l.expiry.lossy[id] = struct{}{}
			}
			return true
		})
		for id, left := range s.EachMark {
			if t := l.leases[id]; t != nil {
				t.shorten(time.Duration(left), now)
				l.wheel.arm(t)
			}
		}
		for name, d := range s.EachDelay {
			l.armDelay(name, d, now)
		}
		s.EachRecall(func(id ID, own bool, ttl machine.Duration, token fence.Token, r *machine.Recalled) bool {
			l.armRecall(id, own, token, r, later(now, time.Duration(max(ttl, r.Within))), now)
			return true
		})
		s.EachWaiter(func(id ID, own bool, request RequestID, principal string) bool {
			if request >= machine.AnonymousRequest {
				// Its caller waited at another node, and cannot ask for it again.
				if own {
					id = 0
				}
				by := Caller{Principal: principal} // it left; this node acts for it
				l.enqueue(&call{cmd: &machine.Abandon{Caller: by, Lease: id, Request: request}})
			}
			return true
		})
	})
	l.expiry.forgetAt.deadline = now + forgetEvery
	l.wheel.arm(&l.expiry.forgetAt)
	l.m.logger.Info("leading", zap.Uint64("term", change.Term), zap.Int("leases", len(l.leases)))
	if left > 0 {
		l.armGrace(time.Duration(left))
	}
	l.publishLeadership()
	if !l.everLed {
		l.everLed = true
		close(l.m.ready)
	}
}

// failAll answers every waiting caller with err; places in queues stay.
func (l *loop) failAll(err error) {
	for _, c := range l.batches.pending {
		c.countPending(-1)
		l.reserved.sub(c.reserved)
		c.fail(l, err)
	}
	l.batches.pending = nil
	for _, c := range l.waiting.parked {
		c.fail(l, err)
	}
	clear(l.waiting.parked)
	l.waiting.order.Init()
	for _, c := range append(l.rounds.asked, l.rounds.unasked...) {
		c.answer(l, err)
	}
	l.rounds.asked, l.rounds.unasked, l.rounds.confirming = nil, nil, false
}
