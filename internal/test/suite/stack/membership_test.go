package stack

import (
	"context"
	"slices"
	"time"
)

// spares is how many members can join in a run.
const spares = 3

// membership is the part of the world that adds and removes members, one at a time.
type membership struct {
	unused      []*member     // the spares that have not been started
	confirmed   chan struct{} // closed once the cluster has confirmed the change in progress
	changeWrite chan struct{} // signaled when a leader has stored a change, and is about to send it
}

// changeMembers adds a member or removes the target, and may interrupt that. The cluster stays within one
// voter of three or five, so two changes replace a member, in either order.
func (w *world) changeMembers(target string) {
	now := w.current()
	surplus := len(now.voters) - 3
	if len(w.initialPeers) == 5 {
		surplus = len(now.voters) - 5
	}
	switch {
	case now.changing != "":
		return
	case surplus > 0:
		w.beginRemoval(target)
	case len(w.unused) == 0:
		return
	case surplus == 0 && w.rand.IntN(3) == 0:
		w.beginRemoval(target)
	default:
		w.beginAddition()
	}
	for w.advanceUntil(2*time.Second, w.changeWrite) { // an addition has a second entry, for the promotion
		if w.rand.IntN(3) > 0 {
			w.interruptChange()
			return
		}
	}
}

// beginAddition starts a new member, which joins through a random voter. It promotes itself, unless the operator is faster.
func (w *world) beginAddition() {
	m, through := w.unused[0], pick(w.rand, w.current().voters...)
	w.unused = w.unused[1:]
	m.inService, m.join = true, w.member(through).client.String()
	w.notef("adding %s through %s", m.name, through)
	w.beginChange(m.name, w.operator.Admin().PromoteMember)
}

func (w *world) beginRemoval(name string) {
	if voters := w.current().voters; w.rand.IntN(4) == 0 {
		w.transferTo(voters[len(voters)-1], 1) // the newest, which some members may not know yet
	}
	w.member(name).mayBeRemoved = true
	w.notef("removing %s", name)
	w.beginChange(name, w.operator.Admin().RemoveMember)
}

// beginChange repeats an operator's request until it succeeds.
func (w *world) beginChange(name string, request func(ctx context.Context, name string) error) {
	w.change(func(m *moment) {
		m.voters, m.changing = slices.DeleteFunc(m.voters, func(voter string) bool { return voter == name }), name
	})
	confirmed := make(chan struct{})
	w.confirmed = confirmed
	w.tasks.Go(func() {
		for ok := true; ok; ok = sleep(w.ctx, time.Second) {
			if request(w.ctx, name) == nil {
				close(confirmed)
				return
			}
		}
	})
}

// finishChange records a change once it is confirmed. A removed member runs until it exits by itself, or a fault ends it.
func (w *world) finishChange() {
	select {
	case <-w.confirmed:
		w.confirmed = nil
	default:
		return
	}
	m := w.member(w.current().changing)
	m.inService = !m.mayBeRemoved
	w.change(func(next *moment) {
		if m.inService {
			next.voters = append(next.voters, m.name)
		}
		next.changing = ""
	})
	w.notef("the voters are %v", w.current().voters)
	w.count("membership changes")
}

// interruptChange lets the entry that the leader has just stored reach only some members, and then strikes the leader.
func (w *world) interruptChange() {
	w.reconcile()
	now := w.current()
	if now.leader == "" {
		return
	}
	w.count("interrupted membership changes")
	reached := []string{now.changing}
	if w.rand.IntN(3) == 0 {
		reached = shuffled(w.rand, now.members())[:w.rand.IntN(len(now.members()))]
	}
	f := fault{kind: partition, until: w.now() + between(w.rand, tick, 10*time.Second)}
	for _, name := range now.members() {
		if name != now.leader && !slices.Contains(reached, name) {
			f.cuts = append(f.cuts, link{now.leader, name})
		}
	}
	w.begin(f)
	w.advance(between(w.rand, 0, 500*time.Millisecond))
	w.inject(pick(w.rand, powerCut, powerCut, killed, paused, hungDisk, partition), now.leader)
	if w.rand.IntN(4) > 0 { // the leader's return would hide a cluster that is stuck without it
		w.checkRecovery(w.healMajority())
	}
}
