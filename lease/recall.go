package lease

import (
	"cmp"
	"slices"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/lease/machine"
)

// A recalled hold ends at the later of two times: when its time has passed, and
// when the last promise ends that its holder was given without the recall, which
// is the deadline of its lease as it stood then. Every renewal answered after
// that tells of the recall, and promises no more for the hold. So the deadline
// never moves later, and the end breaks no promise, though nobody knows whether
// the holder has heard.
//
// A client that does not understand recalls takes any renewal for a promise of another
// TTL. So its lease is renewed only while that TTL ends before the recalled hold does.

// recalls is the part of the loop that ends holds that are not given back.
type recalls struct {
	byToken map[fence.Token]*recall
	byLease map[ID][]*recall // in the order of the first recalls

	// A client that counts the attempts of its acquisitions understands recalls. That is
	// known of the holds granted in this leadership, whose tokens are above inherited,
	// except for those in uncounted.
	inherited fence.Token
	uncounted map[fence.Token]struct{}
}

func newRecalls() recalls {
	return recalls{
		byToken: make(map[fence.Token]*recall), byLease: make(map[ID][]*recall), uncounted: make(map[fence.Token]struct{}),
	}
}

type recall struct {
	timer // its id is the token
	lease ID
	own   bool // the lease was made with the hold
	*machine.Recalled
}

func (x *recall) token() fence.Token { return fence.Token(x.id) }

// armRecall starts the timer that ends a recalled hold at the deadline.
func (l *loop) armRecall(id ID, own bool, token fence.Token, r *machine.Recalled, deadline, now time.Duration) {
	x := l.recalls.byToken[token]
	if x == nil {
		x = &recall{timer: timer{kind: timerRecall, id: uint64(token)}, lease: id, own: own}
		l.recalls.byToken[token] = x
		l.recalls.byLease[id] = append(l.recalls.byLease[id], x)
	} else {
		l.m.deadlines.remove(x.ID)
	}
	x.Recalled, x.deadline, x.span, x.marks = r, deadline, max(deadline-now, 0), 0
	if r.Left > 0 {
		x.shorten(time.Duration(r.Left), now)
	}
	l.m.deadlines.set(r.ID, x.deadline)
	l.wheel.arm(&x.timer)
}

// recall follows a recall that was applied, and pushes it.
func (l *loop) recall(e *Event, now time.Duration) {
	t := l.leases[e.Lease]
	if t == nil {
		return
	}
	promised := t.deadline
	if promised == never { // only while its call waits, and then there is no hold
		promised = later(now, t.span)
	}
	deadline := max(later(now, time.Duration(e.Recall.Within)), promised)
	if old := l.recalls.byToken[e.Token]; old != nil {
		// What was promised since then was no more than the first recall left.
		deadline = min(deadline, old.deadline)
	}
	r := *e.Recall
	r.Left = 0 // the mark is an earlier leader's, and this one knows the time
	l.armRecall(e.Lease, e.Own, e.Token, &r, deadline, now)
	if p := l.streams[t.port]; p != nil {
		p.recall(l, Recall{Lease: e.Lease, Token: e.Token, Recalled: e.Recall})
	}
}

// addRecallEnds ends the recalled holds whose time is over in the same batch as their
// leases, and before these: whoever asked hears that they were recalled.
func (l *loop) addRecallEnds(f *flight, leases []ID) {
	now := l.now()
	for _, id := range leases {
		for _, x := range l.recalls.byLease[id] {
			if x.deadline <= now && len(f.calls) < maxBatch {
				f.add(&call{cmd: &machine.EndRecall{Token: x.token(), Recall: x.ID, Term: l.term}})
			}
		}
	}
}

// forgetRecall forgets the recall of a hold that has ended.
func (l *loop) forgetRecall(token fence.Token) {
	delete(l.recalls.uncounted, token)
	x := l.recalls.byToken[token]
	if x == nil {
		return
	}
	l.wheel.disarm(&x.timer)
	l.m.deadlines.remove(x.ID)
	delete(l.recalls.byToken, token)
	left := slices.DeleteFunc(l.recalls.byLease[x.lease], func(y *recall) bool { return x == y })
	if l.recalls.byLease[x.lease] = left; len(left) == 0 {
		delete(l.recalls.byLease, x.lease)
	}
}

// maxDetailedRecalls is how many recalls of one lease are told with their words.
const maxDetailedRecalls = 64

// reportRecalls adds what a renewal has to say of recalls to its answer: the lease
// made with a recalled hold lives no longer than that.
func (l *loop) reportRecalls(kept *KeptAlive, k *KeepAlive, received time.Duration) {
	if k.Err != nil || l.recalls.byLease[k.Lease] == nil {
		return
	}
	var list []Recall
	for i, x := range l.recalls.byLease[k.Lease] {
		left := x.deadline - received
		if x.own {
			if left <= 0 {
				k.TTL, k.Err = 0, x.refusal(l.m.clock.Now())
				return
			}
			k.TTL = min(k.TTL, left)
		}
		told := x.Recalled
		if i >= maxDetailedRecalls {
			told = &machine.Recalled{ID: told.ID, To: told.To}
		}
		list = append(list, Recall{Lease: k.Lease, Token: x.token(), Remaining: max(left, 0), Recalled: told})
	}
	if kept.Recalls == nil {
		kept.Recalls = make(map[ID][]Recall)
	}
	kept.Recalls[k.Lease] = list
}

// refusal refuses a renewal because of a recall that ends the lease at a time.
func (x *recall) refusal(at time.Time) *Refusal {
	return &Refusal{Reason: machine.ReasonLeaseEnded, Lease: x.lease, Token: x.token(), Ended: &machine.Ended{
		Cause: machine.EndRecalled, By: x.By, ByPrincipal: x.ByPrincipal, Reason: x.Reason, At: at.UnixNano(),
	}}
}

// capTTL shortens a TTL, counted from a time, so that it ends with the recall of
// the hold that the lease was made with.
func (r *recalls) capTTL(id ID, ttl, from time.Duration) time.Duration {
	for _, x := range r.byLease[id] {
		if x.own {
			ttl = max(min(ttl, x.deadline-from), 1)
		}
	}
	return ttl
}

func (r *RecallRequest) task(m *Manager) (task, error) {
	if err := cmp.Or(m.requireLevel(machine.LevelRecalls, "recalls"), checkName("name", r.Name), checkText("by", r.By)); err != nil {
		return nil, err
	}
	if r.Within < 0 || r.Within > m.bounds.MaxTTL {
		return nil, invalid("within", "must be from 0 to %v, and is %v", m.bounds.MaxTTL, r.Within)
	}
	cmd := &machine.Recall{Caller: r.Caller, Name: r.Name, Token: r.Token, Within: machine.Duration(r.Within), By: r.By, Reason: r.Reason, To: r.To}
	return newCall(OpRecall, cmd), checkString("reason", r.Reason, MaxReason)
}
