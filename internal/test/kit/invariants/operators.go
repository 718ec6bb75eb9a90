package invariants

import (
	"slices"
	"time"
)

// selections holds the Selected events so far, by lease.
type selections map[uint64][]Event

// hasLease reports whether a command has selected a whole lease.
func (s selections) hasLease(command string, lease uint64) bool {
	return slices.ContainsFunc(s[lease], func(e Event) bool { return e.By == command && e.Token == 0 })
}

// covers reports whether the command that ended something has selected it. An implicit lease ends with its hold.
func (s selections) covers(end Event) bool {
	isSameHold := func(e Event) bool { return e.By == end.By && (e.Token == end.Token || end.Kind == LeaseEnded) }
	return s.hasLease(end.By, end.Lease) || slices.ContainsFunc(s[end.Lease], isSameHold)
}

// mayBeFreedByAnother reports whether a second command, which has not selected the grantee, may have freed a lease that had
// ended earlier. The events then name the first command nonetheless.
func (s selections) mayBeFreedByAnother(lease, grantee uint64) bool {
	return slices.ContainsFunc(s[lease], func(e Event) bool { return !s.hasLease(e.By, grantee) })
}

// CommandsHarmOnlyTargets checks I13, which limits the holds that ExclusionHolds excuses. An operator's command ends
// only what it has selected, and its revocations never cause a grant to a lease that it has selected.
//
// A selected lease may still get a lock that is free, that something else has freed, or that the server frees
// because the command has left it postponed for h.Postponement.
func CommandsHarmOnlyTargets(h *History) []Violation {
	v := &collector{name: "I13"}
	selected := selections{}
	ended := map[uint64]time.Duration{} // leases
	type departure struct {
		Event
		isDeferred bool // its lease had ended earlier
	}
	last := map[string]departure{} // by lock, the end of a hold or a wait that lets the next waiter in
	isToBlame := func(d departure, grantee uint64) bool {
		if !selected.hasLease(d.By, grantee) {
			return false
		}
		if !d.isDeferred {
			return true
		}
		timedOut := d.At-ended[d.Lease] >= time.Duration(float64(h.Postponement)/(1+h.Rate))
		return !timedOut && !selected.mayBeFreedByAnother(d.Lease, grantee)
	}
	for _, e := range h.inOrder() {
		if e.Cause == ByOthers && e.By != "" && !selected.covers(e) {
			v.add(e.At, "%s ended what it had not selected: %v", e.By, e)
		}
		switch e.Kind {
		case Selected:
			selected[e.Lease] = append(selected[e.Lease], e)
		case LeaseEnded:
			ended[e.Lease] = e.At
		case HoldEnded, Left:
			_, isDeferred := ended[e.Lease]
			for _, lock := range e.Locks {
				last[lock] = departure{e, isDeferred}
			}
		case Granted:
			for _, lock := range e.Locks {
				if d := last[lock]; e.Waited && isToBlame(d, e.Lease) {
					v.add(e.At, "%s selected lease %d, and then granted it %s with token %d by revoking lease %d", d.By, e.Lease, lock, e.Token, d.Lease)
				}
			}
		}
	}
	return v.list
}
