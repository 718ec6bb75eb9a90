package machine

import (
	"fmt"
	"strings"
)

// This file prints the output of ruleTranscript, which names clients instead of IDs and tokens.

// describeOutcome returns the refusal or the events of one command.
func (x *example) describeOutcome(outcome Outcome) string {
	if r := outcome.Results[0].Refusal; r != nil {
		if r.Ended != nil {
			return fmt.Sprintf("refused %s: %s", r.Reason, r.Ended)
		}
		return fmt.Sprintf("refused %s", r.Reason)
	}
	var parts []string
	for _, e := range outcome.Events {
		if part := x.describeChange(e); part != "" {
			parts = append(parts, part)
		}
	}
	if len(parts) == 0 {
		return "nothing changes"
	}
	return strings.Join(parts, "; ")
}

// describeChange returns "" for an event that is not about a lock.
func (x *example) describeChange(e Event) string {
	end := Ended{Cause: e.Cause, By: e.By, Reason: e.Reason}
	if e.Recall != nil {
		end.Reason = e.Recall.Reason
	}
	switch e.Kind {
	case EventQueued:
		return e.Owner + " waits"
	case EventGranted:
		var names []string
		for _, k := range e.Locks {
			names = append(names, k.Name)
		}
		return e.Owner + " gets " + strings.Join(names, ",") + describeSlots(e.Options.SlotsOf(0), e.Options.SlotNamesOf(0))
	case EventRecalled:
		return e.Owner + " is " + x.describeRecall(e.Recall)
	case EventHoldEnded:
		return fmt.Sprintf("%s's hold ends (%s)", e.Owner, end.String())
	case EventAbandoned:
		return fmt.Sprintf("%s's wait ends (%s)", e.Owner, end.String())
	case EventDelayStarted:
		return describeDelay(*e.Delay) + " starts"
	case EventDelayEnded:
		return describeDelay(*e.Delay) + " ends"
	default:
		return ""
	}
}

// describeLocks returns an indented line for each lock.
func (x *example) describeLocks() []string {
	var lines []string
	x.m.AscendLocks("", func(k Lock) bool {
		var parts []string
		for _, h := range k.Holders {
			part := "held by " + h.Owner + describeSlots(h.Slots, h.SlotNames) + describeReplaced(h.Metadata)
			if h.Recall != nil {
				part += ", " + x.describeRecall(h.Recall)
			}
			parts = append(parts, part)
		}
		var queue []string
		for _, w := range k.Waiters {
			queue = append(queue, w.Owner+describeReplaced(w.Metadata))
		}
		if len(queue) > 0 {
			parts = append(parts, "queue "+strings.Join(queue, ", "))
		}
		for _, d := range k.Delays {
			parts = append(parts, describeDelay(d))
		}
		for _, d := range k.Closures {
			parts = append(parts, fmt.Sprintf("%s for %d", describeDelay(d), d.Duration))
		}
		for _, p := range x.m.placesOf(k.Name) {
			if p.keeper == k.Name {
				parts = append(parts, "keeps "+x.requests[p.request-1]+"'s place")
			}
		}
		lines = append(lines, "  "+k.Name+": "+strings.Join(parts, "; "))
		return true
	})
	return lines
}

func (x *example) describeRecall(r *Recalled) string {
	if r.To == 0 {
		return "recalled"
	}
	return "recalled for " + x.owners[r.To]
}

// describeSlots returns a text such as " [p#0 q#1]", or "" if there are no slots.
func describeSlots(numbers []Slot, names []string) string {
	if len(numbers) == 0 {
		return ""
	}
	slots := make([]string, len(numbers))
	for i, number := range numbers {
		slots[i] = fmt.Sprint("#", number)
		if names != nil {
			slots[i] = names[i] + slots[i]
		}
	}
	return fmt.Sprint(" ", slots)
}

func describeReplaced(metadata []Meta) string {
	owners := replacedOwners(metadata)
	if len(owners) == 0 {
		return ""
	}
	return " (has replaced " + strings.Join(owners, ", ") + ")"
}

func describeDelay(d Delay) string {
	switch {
	case d.MinHold:
		return "minimum hold time"
	case d.Closure == nil:
		return "lock-delay"
	case d.Closure.Slot == nil:
		return d.Closure.closer() + "'s closure"
	}
	return d.Closure.closer() + "'s closure of slot " + d.Closure.Slot.Label()
}
