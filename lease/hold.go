package lease

import (
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// timedHold is the leader's record of a hold that will end although its lease is renewed, because it has a
// maximum hold time or was recalled. Any other hold has no record, and so costs the manager nothing.
type timedHold struct {
	token fence.Token
	lease ID
	own   bool // it has an implicit lease, which ends with it

	// At least one of these is set.
	limit  *holdLimit
	recall *recall
}

// timeHold returns the record of a hold, and creates it if it is new.
func (l *loop) timeHold(token fence.Token, id ID, own bool) *timedHold {
	h := l.holds[token]
	if h == nil {
		h = &timedHold{token: token, lease: id, own: own}
		l.holds[token] = h
	}
	return h
}

// forgetHold stops the timers of a hold that has ended.
func (l *loop) forgetHold(token fence.Token) {
	delete(l.recalls.uncounted, token)
	h := l.holds[token]
	if h == nil {
		return
	}
	delete(l.holds, token)
	if h.limit != nil {
		l.stopLimit(h.limit)
	}
	if h.recall != nil {
		l.stopRecall(h.recall)
	}
}

// end returns the earlier of the hold's deadlines.
func (h *timedHold) end() time.Duration {
	end := never
	if h.limit != nil {
		end = h.limit.deadline
	}
	if h.recall != nil {
		end = min(end, h.recall.deadline)
	}
	return end
}

// asRecall describes the hold's end as clients learn of it, with the time that remains after from.
// withText includes who ends it and why.
func (h *timedHold) asRecall(from time.Duration, withText bool) Recall {
	r := Recall{Lease: h.lease, Token: h.token, Remaining: max(h.end()-from, 0), HoldLimit: h.recall == nil}
	switch {
	case h.recall != nil && withText:
		r.Recalled = h.recall.Recalled
	case h.recall != nil:
		r.Recalled = &machine.Recalled{ID: h.recall.ID, To: h.recall.To}
	case withText: // for clients that do not know of maximum hold times
		r.Recalled = &machine.Recalled{Reason: machine.HoldLimitReason + " of " + h.limit.span.String()}
	default:
		r.Recalled = &machine.Recalled{}
	}
	return r
}
