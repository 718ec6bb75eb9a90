package lease

import (
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// observe follows the events of leases, delays and waiters.
func (l *loop) observe(e *Event, now time.Duration) {
	switch e.Kind {
	case machine.EventLeaseGranted:
		l.armLease(e.Lease, time.Duration(e.TTL), now)
	case machine.EventLeaseEnded:
		l.pushLoss(e)
		if t := l.leases[e.Lease]; t != nil && e.Cause == machine.EndExpired {
			l.m.observer.Expired(max(now-t.deadline, 0))
		}
		l.countLoss(e)
		l.endLease(e.Lease)
	case machine.EventQueued:
		// A waiter that cannot renew its own lease: its call keeps the lease alive.
		if c := l.waiting.parked[placeOf(e)]; c != nil && e.Own && c.attempt == 0 {
			l.suspend(e.Lease)
		}
	case machine.EventGranted:
		if e.Own {
			l.armLease(e.Lease, time.Duration(e.TTL), now)
		}
		if c := l.waiting.parked[placeOf(e)]; c != nil && !c.abandoning {
			l.unpark(c)
			l.m.observer.Granted(max(now-c.since, 1))
			c.answer(l, machine.Result{Lease: e.Lease, Hold: c.holdOf(e)}, nil)
		}
	case machine.EventHoldEnded:
		l.waiting.over(waiterOf(e))
		l.forgetRecall(e.Token)
		l.countLoss(e)
		l.lost(e)
	case machine.EventAbandoned:
		l.waiting.over(waiterOf(e))
		if c := l.waiting.parked[placeOf(e)]; c != nil && !c.abandoning {
			l.unpark(c)
			refusal := &Refusal{Reason: machine.ReasonRequestEnded, Lease: e.Lease}
			if e.Cause != machine.EndReleased { // ended with its lease
				refusal.Reason = machine.ReasonLeaseEnded
			}
			if e.Cause != machine.EndReleased || e.ByPrincipal != e.Principal {
				refusal.Ended = &machine.Ended{Cause: e.Cause, By: e.By, At: e.Stamp, Revision: e.Revision, ByPrincipal: e.ByPrincipal}
			}
			c.answer(l, machine.Result{}, refusal)
		}
	case machine.EventRecalled:
		l.recall(e, now)
	case machine.EventDelayStarted:
		l.armDelay(e.Locks[0].Name, *e.Delay, now)
	case machine.EventDelayEnded:
		l.endDelay(e.Delay.ID)
	}
}

// countLoss tells the observer of a lease or hold that was not released.
func (l *loop) countLoss(e *Event) {
	if e.Cause != machine.EndReleased {
		l.m.observer.Lost(e.Kind == machine.EventHoldEnded, e.Cause.String())
	}
}

// lost notes a hold that ended without the word of the client that has its
// lease, while the lease lives on, and pushes the loss.
func (l *loop) lost(e *Event) {
	loses := e.Elsewhere
	switch e.Cause {
	case machine.EndForceReleased, machine.EndUndeclared, machine.EndRecalled:
		loses = true
	}
	if !loses {
		return // released, or ended with its lease
	}
	if !e.Own {
		l.expiry.lossy[e.Lease] = struct{}{}
	}
	l.pushLoss(e)
}

// subscribe notes the stream of a granted call as the one that hears of its lease. An
// acquisition under a lease may come from another client than the one that renews
// it, so it takes only the place of a stream that has ended.
func (l *loop) subscribe(c *call, id ID) {
	t, stream := l.leases[id], c.sink.stream()
	if t != nil && stream != 0 && (c.makesLease() || l.streams[t.port] == nil) {
		t.port = stream
	}
}

// pushLoss reports the end of a lease, or of a hold under it, to the stream that
// last granted or renewed the lease.
func (l *loop) pushLoss(e *Event) {
	t := l.leases[e.Lease]
	if t == nil || t.port == 0 || e.Cause == machine.EndReleased && !e.Elsewhere {
		return
	}
	p := l.streams[t.port]
	if p == nil {
		return
	}
	loss := Loss{Lease: e.Lease, Cause: e.Cause, By: e.By, ByPrincipal: e.ByPrincipal}
	if e.Kind == machine.EventHoldEnded {
		loss.Token = e.Token
	}
	if e.Recall != nil {
		loss.Reason = e.Recall.Reason
	}
	p.lose(l, loss)
}
