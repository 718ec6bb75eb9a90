package invariants

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCommandsHarmOnlyTargets(t *testing.T) {
	// Lease 1 holds the lock with token 1, and lease 2 waits for it.
	lock := []string{"a"}
	selects := func(by string, lease, token uint64) Event {
		return Event{Kind: Selected, By: by, Lease: lease, Token: token}
	}
	frees := func(kind Kind, by string, at time.Duration) Event {
		return Event{At: at, Kind: kind, Lease: 1, Token: 1, Locks: lock, Cause: ByOthers, By: by}
	}
	holder, waiter := selects("x", 1, 0), selects("x", 2, 0)
	ends := Event{Kind: LeaseEnded, Lease: 1, Cause: ByOthers, By: "x"}
	freed := frees(HoldEnded, "x", s)
	released := Event{Kind: HoldEnded, Lease: 1, Token: 1, Locks: lock, Cause: Cleanly}
	grant := Event{Kind: Granted, Lease: 2, Token: 2, Locks: lock, Waited: true}
	const granted, unselected = "x selected lease 2, and then granted it a", "x ended what it had not selected"
	for name, row := range map[string]struct {
		events []Event
		want   string
	}{
		"a bystander gets the lock":          {[]Event{holder, freed, ends, grant}, ""},
		"a victim gets the lock":             {[]Event{holder, waiter, freed, ends, grant}, granted},
		"the second pass starts early":       {[]Event{holder, waiter, ends, freed, grant}, granted},
		"a revoked waiter lets a victim in":  {[]Event{holder, waiter, frees(Left, "x", s), ends, grant}, granted},
		"a victim is selected afterward":     {[]Event{holder, freed, ends, grant, waiter}, ""},
		"the holder releases":                {[]Event{holder, waiter, released, grant}, ""},
		"a victim acquires a free lock":      {[]Event{holder, waiter, freed, ends, {Kind: Granted, Lease: 2, Token: 2, Locks: lock}}, ""},
		"another command breaks the hold":    {[]Event{holder, waiter, selects("y", 1, 1), frees(HoldEnded, "y", s), grant}, ""},
		"another command breaks the remains": {[]Event{holder, waiter, ends, selects("y", 1, 1), freed, grant}, ""},
		"another command comes too late":     {[]Event{holder, waiter, selects("y", 1, 1), freed, ends, grant}, granted},
		"a repeat frees the remains":         {[]Event{holder, waiter, selects("y", 1, 0), selects("y", 2, 0), ends, freed, grant}, granted},
		"the postponement ends":              {[]Event{holder, waiter, ends, frees(HoldEnded, "x", 30*s), grant}, ""},
		"the postponement ends early":        {[]Event{holder, waiter, ends, frees(HoldEnded, "x", 29*s), grant}, granted},
		"a break ends its target":            {[]Event{selects("x", 1, 1), freed, ends, grant}, ""},
		"a break ends another hold":          {[]Event{selects("x", 1, 7), freed}, unselected},
		"a revocation ends another lease":    {[]Event{waiter, ends}, unselected},
		"only another command selected it":   {[]Event{selects("y", 1, 0), ends}, unselected},
	} {
		got := CommandsHarmOnlyTargets(&History{Postponement: 30 * s, events: row.events})
		isReported := slices.ContainsFunc(got, func(v Violation) bool { return strings.Contains(v.Msg, row.want) })
		if isReported != (row.want != "") {
			t.Errorf("%s: violations = %v, want %q", name, got, row.want)
		}
	}
}
