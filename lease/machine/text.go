package machine

import (
	"fmt"
	"slices"
	"strings"
)

// This file words refusals, and the values that they mention, for users. No decision depends on the text.

// String names the mode.
func (m Mode) String() string {
	switch m {
	case Exclusive:
		return "exclusive"
	case Shared:
		return "shared"
	}
	return fmt.Sprintf("mode %d", uint8(m))
}

// String names the cause.
func (c EndCause) String() string {
	switch c {
	case EndReleased:
		return "released"
	case EndExpired:
		return "expired"
	case EndRevoked:
		return "revoked"
	case EndForceReleased:
		return "force-released"
	case EndUndeclared:
		return "undeclared"
	case EndRecalled:
		return "recalled"
	case EndReplaced:
		return "replaced"
	case EndOverdue:
		return "overdue"
	}
	return fmt.Sprintf("cause %d", uint8(c))
}

// String says how something ended, by whom and why.
func (e *Ended) String() string {
	s := e.Cause.String()
	if e.By != "" {
		s += " by " + e.By
	}
	if e.Reason != "" {
		s += " (" + e.Reason + ")"
	}
	return s
}

// Error says in one line what was refused and why.
func (r *Refusal) Error() string { //nolint:gocyclo // one case for each reason
	switch r.Reason {
	case ReasonLeaseNotFound:
		return fmt.Sprintf("lease %d not found", r.Lease)
	case ReasonLeaseEnded:
		return fmt.Sprintf("lease %d has ended: %v", r.Lease, r.Ended)
	case ReasonRequestEnded:
		if e := r.Ended; e != nil && e.Cause == EndReplaced {
			return fmt.Sprintf("the request has ended: %v", e)
		}
		if e := r.Ended; e != nil && e.ByPrincipal != "" && e.ByPrincipal != e.Principal {
			return "the request was ended by " + e.ByPrincipal
		}
		return "the request has ended; use a new request ID"
	case ReasonRequestNotFound:
		if r.Field != "" {
			return fmt.Sprintf("the request has lost its queue position, and a newer one may have had lock %q since", r.Name)
		}
		return "request not found: it has not arrived, or it ended too long ago"
	case ReasonRequestMismatch:
		return "the request ID was used for a different request; use a new ID, or retry with the original arguments"
	case ReasonLockHeld:
		if r.Name == "" { // redacted for the caller
			return fmt.Sprintf("cannot hand over the hold: lease %d waits for a lock that is not free", r.Lease)
		}
		if r.Field != "" {
			return fmt.Sprintf("lock %q was not recalled, because lease %d also waits for a closed lock", r.Name, r.Lease)
		}
		return fmt.Sprintf("lock %q is not free: %s", r.Name, describeObstacles(r.Explain))
	case ReasonLimitDisagrees:
		if r.Field == "slots" {
			return fmt.Sprintf("lock %q is shared with a different slot list; use its holders' names, in the same order", r.Name)
		}
		if r.Field != "" {
			return fmt.Sprintf("lock %q is shared with a different slot list; use the same names in the same order, or wait until its holders have finished", r.Name)
		}
		return fmt.Sprintf("lock %q is shared with limit %s, but the request has limit %s", r.Name, formatLimit(r.Limit), formatLimit(r.Asked))
	case ReasonDeadlock:
		if r.Name == "" {
			return fmt.Sprintf("cannot hand over the hold: granting it to lease %d would deadlock", r.Lease)
		}
		return fmt.Sprintf("waiting for lock %q would deadlock: %s", r.Name, describeCycle(r.Circle))
	case ReasonDeadlockUnknown:
		return fmt.Sprintf("lock %q: the wait-for graph is too large to check for deadlock; retry when there are fewer waiters", r.Name)
	case ReasonNotHeld:
		return r.notHeld()
	case ReasonLockNotDeclared:
		return fmt.Sprintf("A lock with key %s does not exist", r.Name)
	case ReasonLockDeclared:
		return fmt.Sprintf("A lock with key %s already exists", r.Name)
	case ReasonClockDisagrees:
		return fmt.Sprintf("A lock with key %s has clock %d, the release has clock %d", r.Name, r.Clock, r.AskedClock)
	case ReasonRevisionDisagrees:
		return fmt.Sprintf("the metadata of token %d has changed: it has revision %d, not %d", r.Token, r.Clock, r.AskedClock)
	case ReasonNotWaiting:
		return fmt.Sprintf("cannot hand over lock %q: lease %d is not waiting for it", r.Name, r.Lease)
	case ReasonWaiterAway:
		return fmt.Sprintf("cannot hand over lock %q: lease %d is waiting for it but is not connected", r.Name, r.Lease)
	case ReasonLeaseChanged:
		return fmt.Sprintf("lease %d was not revoked, because it has been granted a lock meanwhile; check it again", r.Lease)
	case ReasonClosedByOthers:
		return r.closedByOthers()
	case ReasonNotClosed:
		return r.notClosed()
	case ReasonTokensExhausted:
		return "the store has no tokens left"
	case ReasonNotOwner:
		if r.Field == "replace" {
			return fmt.Sprintf("lock %q is held or awaited by another principal; to replace it, you need the verb force on all of its locks", r.Name)
		}
		if r.Lease == 0 { // redacted: the caller may not read the lock
			if r.Field == "force" {
				return fmt.Sprintf("lock %q is held by another principal, together with a lock on which you may not use force", r.Name)
			}
			return fmt.Sprintf("lock %q is held by another principal", r.Name)
		}
		if r.Field == "force" {
			return fmt.Sprintf("lock %q: lease %d belongs to another principal, and its hold includes a lock on which you may not use force", r.Name, r.Lease)
		}
		if r.Name != "" {
			return fmt.Sprintf("lock %q: lease %d belongs to another principal", r.Name, r.Lease)
		}
		return fmt.Sprintf("lease %d belongs to another principal", r.Lease)
	case ReasonExhausted:
		return fmt.Sprintf("the caller has reached its policy limit on %s (%d)", r.Field, r.Limit)
	case ReasonHoldLimit:
		return fmt.Sprintf("the policy limits this hold to %gs, which is less than the lease's TTL: use a shorter TTL, set hold_at_most, or upgrade the client",
			float64(r.AtMost)/1e9)
	case ReasonInvalid:
		if r.Field == "slot" || r.Field == "slots" {
			return r.invalidSlot()
		}
		if r.Field == "lease_id" {
			return fmt.Sprintf("lease %d is an implicit lease and cannot hold more locks; create a lease with 'distlock lease grant' or GrantLease", r.Lease)
		}
		return r.Field + " is not valid"
	}
	return string(r.Reason)
}

func (r *Refusal) notHeld() string {
	var b strings.Builder
	fmt.Fprintf(&b, "token %d does not hold", r.Token)
	if r.Token == 0 {
		b.Reset()
		b.WriteString("no client holds")
	}
	if r.Name != "" {
		fmt.Fprintf(&b, " lock %q", r.Name)
	} else {
		b.WriteString(" a lock")
	}
	if r.Ended != nil {
		fmt.Fprintf(&b, ": %v", r.Ended)
	}
	switch {
	case r.Current != 0:
		fmt.Fprintf(&b, "; token %d holds it now", r.Current)
	case r.GrantedSince && r.Last == 0: // redacted: the caller may not read the lock
		b.WriteString("; it has since been granted again")
	case r.GrantedSince:
		fmt.Fprintf(&b, "; it has since been granted again, most recently with token %d", r.Last)
	}
	return b.String()
}

func (r *Refusal) notClosed() string {
	if r.Field == "since" {
		return fmt.Sprintf("that closure of lock %q has already ended, and another is in effect", r.Name)
	}
	text := fmt.Sprintf("lock %q is not closed", r.Name)
	if r.Slot != "" {
		text = fmt.Sprintf("slot %q of %s", r.Slot, text)
	}
	if len(r.Slots) > 0 {
		text += "; name one of its closed slots: " + strings.Join(r.Slots, ", ")
	}
	return text
}

func (r *Refusal) closedByOthers() string {
	subject := fmt.Sprintf("lock %q", r.Name)
	if r.Slot != "" {
		subject = fmt.Sprintf("slot %q of %s", r.Slot, subject)
	}
	who := "others"
	if len(r.Closers) > 0 { // unless they are redacted
		who = strings.Join(r.Closers, ", ")
	}
	if r.Field == "own" {
		return fmt.Sprintf("%s is closed by %s, but not by you", subject, who)
	}
	return fmt.Sprintf("%s is closed by %s; open it as one of them, or end all its closures", subject, who)
}

func (r *Refusal) invalidSlot() string {
	switch {
	case r.Limit > 0:
		return fmt.Sprintf("lock %q has the maximum of %d closures; end one first", r.Name, r.Limit)
	case r.Field == "slots":
		return fmt.Sprintf("no holder or waiter of lock %q shows that it has a slot %q; list all its slots in the request", r.Name, r.Slot)
	case len(r.Slots) == 0: // redacted for the caller
		return fmt.Sprintf("lock %q has no slot %q", r.Name, r.Slot)
	}
	return fmt.Sprintf("lock %q has no slot %q; name one of: %s", r.Name, r.Slot, strings.Join(r.Slots, ", "))
}

func formatLimit(n uint32) string {
	if n == 0 {
		return "none"
	}
	return fmt.Sprint(n)
}

func describeObstacles(list []Obstacle) string {
	if len(list) == 0 {
		return "it is being granted to another client"
	}
	o := list[0]
	switch {
	case len(o.Holders) > 0:
		h := o.Holders[0]
		who := ""
		if h.Owner != "" {
			who = " by " + h.Owner
		}
		text := fmt.Sprintf("held%s with token %d", who, h.Token)
		if o.HolderCount > 1 {
			text += fmt.Sprintf(" (1 of %d holders)", o.HolderCount)
		}
		if h.LeaseEnded {
			text += ", whose lease has ended; its hold is being freed"
		}
		return text
	case o.HolderCount > 0:
		return "held by a client that you may not see"
	case o.Grace > 0:
		return "the cluster was restored, and clients of the old cluster may still hold it"
	case len(o.Closures) > 0:
		return "it is closed"
	case len(o.Delays) > 0 && o.Delays[0].MinHold:
		return "the minimum hold time of its last grant has not ended"
	case len(o.Delays) > 0:
		return "its lock-delay has not ended"
	case len(o.Ahead) > 0 && o.Ahead[0].LeaseEnded:
		return fmt.Sprintf("%d ahead in the queue; the first is being removed, because its lease has ended", len(o.Ahead))
	}
	return fmt.Sprintf("%d ahead in the queue", len(o.Ahead))
}

func describeCycle(cycle []Link) string {
	parts := make([]string, 0, len(cycle))
	for _, l := range cycle {
		actor := l.Actor
		if l == (Link{}) { // redacted for the caller
			parts = append(parts, "a client that you may not see, which waits for a lock held or awaited by")
			continue
		}
		if actor == "" {
			actor = fmt.Sprintf("lease %d", l.Lease)
		}
		if l.Name == "" {
			parts = append(parts, actor)
			continue
		}
		parts = append(parts, fmt.Sprintf("%s, which waits for %q, held or awaited by", actor, l.Name))
	}
	return strings.Replace(strings.Join(slices.Compact(parts), " "), ", which waits", " waits", 1)
}
