package invariants

import (
	"maps"
	"slices"
	"time"
)

// markStep returns the longest time between two marks of a maximum hold time, which is the most
// that a new leader repeats.
func markStep(atMost time.Duration) time.Duration {
	switch {
	case atMost < time.Second:
		return atMost
	case atMost < 10*time.Second:
		return atMost / 2
	}
	return atMost / 10
}

// HoldsEndOnTime checks I9. A hold is overdue no earlier than its maximum hold time after its
// grant, assuming the fastest server clock. Assuming the slowest, every period with one leader
// counts toward that time, except for one step and the lag if the period is interrupted.
func HoldsEndOnTime(h *History) []Violation {
	v := &collector{name: "I9"}
	type limited struct {
		grant      Event
		from, left time.Duration // at most left remained at from
	}
	live := map[uint64]*limited{}
	late := func(x *limited, at time.Duration) {
		if due := x.from + time.Duration(float64(x.left)*(1+h.Rate)) + h.Lag; at > due {
			v.add(at, "the hold with token %d lasted %v longer than its limit of %v allows", x.grant.Token, at-due, x.grant.AtMost)
		}
	}
	for _, e := range append(h.byTime(), Event{At: h.End, Kind: Disturbed}) {
		switch e.Kind {
		case Granted:
			if e.AtMost > 0 {
				live[e.Token] = &limited{e, e.At, e.AtMost}
			}
		case Disturbed, Leaderless:
			for _, token := range slices.Sorted(maps.Keys(live)) {
				x := live[token]
				late(x, e.At)
				marked := time.Duration(float64(e.At-x.from-h.Lag)/(1+h.Rate)) - markStep(x.grant.AtMost)
				x.from, x.left = e.At, x.left-max(marked, 0)
			}
		case HoldEnded:
			x := live[e.Token]
			if x == nil {
				if e.Cause == Overdue {
					v.add(e.At, "the hold with token %d was overdue without a limit", e.Token)
				}
				continue
			}
			if due := x.grant.At + time.Duration(float64(x.grant.AtMost)/(1+h.Rate)); e.Cause == Overdue && e.At < due {
				v.add(e.At, "the hold with token %d was overdue %v before its limit", e.Token, due-e.At)
			}
			late(x, e.At)
			delete(live, e.Token)
		}
	}
	return v.list
}

// MinHoldsAreKept checks I11. Unless a break or an unused grant clears it, a lock is not granted again
// before its minimum hold time has passed, assuming the fastest server clock. Assuming the slowest, it
// reopens on time, where every period with one leader counts as in HoldsEndOnTime.
func MinHoldsAreKept(h *History) []Violation {
	v := &collector{name: "I11"}
	type closed struct {
		step       time.Duration // the longest time between two marks
		from, left time.Duration // at most left remained at from
	}
	live := map[string]*closed{}
	earliest := map[string]time.Duration{} // of each lock's next grant
	late := func(lock string, at time.Duration) {
		x := live[lock]
		if due := x.from + time.Duration(float64(x.left)*(1+h.Rate)) + h.Lag; at > due {
			v.add(at, "%s stayed closed %v longer than its minimum hold time allows", lock, at-due)
		}
	}
	for _, e := range append(h.byTime(), Event{At: h.End, Kind: Disturbed}) {
		switch e.Kind {
		case Granted:
			for _, lock := range e.Locks {
				if e.At < earliest[lock] {
					v.add(e.At, "%s was granted %v before the end of its minimum hold time", lock, earliest[lock]-e.At)
				}
				if e.AtLeast > 0 {
					earliest[lock] = e.At + time.Duration(float64(e.AtLeast)/(1+h.Rate))
					live[lock] = &closed{max(time.Second, e.AtLeast/10), e.At, e.AtLeast}
				}
			}
		case Disturbed, Leaderless:
			for _, lock := range slices.Sorted(maps.Keys(live)) {
				late(lock, e.At)
				x := live[lock]
				marked := time.Duration(float64(e.At-x.from-h.Lag)/(1+h.Rate)) - x.step
				x.from, x.left = e.At, x.left-max(marked, 0)
			}
		case Reopened:
			late(e.Locks[0], e.At)
			delete(live, e.Locks[0])
			if e.Cause == ByOthers || e.Cause == Cleanly {
				delete(earliest, e.Locks[0])
			}
		}
	}
	return v.list
}

// UnusedGrantsOpenTheirLocks checks I12. No hold ends and no lock opens as unused if a client relies on the grant, earlier
// or later. A lock is open once the abandonment of its grant is acknowledged.
func UnusedGrantsOpenTheirLocks(h *History) []Violation {
	v := &collector{name: "I12"}
	used := map[uint64]bool{}       // by token
	closedBy := map[string]uint64{} // the request, by lock
	for _, e := range h.inOrder() {
		if e.Kind == Believes {
			used[e.Token] = true
		}
	}
	for _, e := range h.inOrder() {
		switch e.Kind {
		case Granted:
			for _, lock := range e.Locks {
				if e.AtLeast > 0 {
					closedBy[lock] = e.Request
				}
			}
		case Reopened:
			delete(closedBy, e.Locks[0])
			if e.Cause == Cleanly && used[e.Token] {
				v.add(e.At, "%s was opened although work started under token %d", e.Locks[0], e.Token)
			}
		case HoldEnded:
			if e.Unused && used[e.Token] {
				v.add(e.At, "the hold with token %d ended as unused although work started under it", e.Token)
			}
		case Canceled:
			for _, lock := range slices.Sorted(maps.Keys(closedBy)) {
				if closedBy[lock] == e.Request {
					v.add(e.At, "%s stays closed although request %d was abandoned", lock, e.Request)
				}
			}
		}
	}
	return v.list
}

// SlotsAreUnique checks I10. No two live holds have the same slot of a lock. Every response shows
// the slots of the grant, which are one per permit and below the limit.
func SlotsAreUnique(h *History) []Violation {
	v := &collector{name: "I10"}
	type place struct {
		lock string
		slot int
	}
	holders := map[place]uint64{}
	granted := map[string][]int{} // by floorKey
	for _, e := range h.inOrder() {
		switch e.Kind {
		case Granted:
			for i, slots := range e.Slots {
				granted[floorKey(e.Token, e.Locks[i])] = slots
				for _, slot := range slots {
					if other, used := holders[place{e.Locks[i], slot}]; used {
						v.add(e.At, "tokens %d and %d both have slot %d of %s", other, e.Token, slot, e.Locks[i])
					}
					holders[place{e.Locks[i], slot}] = e.Token
				}
			}
		case HoldEnded:
			maps.DeleteFunc(holders, func(_ place, token uint64) bool { return token == e.Token })
		case SawSlots:
			for i, slots := range e.Slots {
				if want := granted[floorKey(e.Token, e.Locks[i])]; !slices.Equal(slots, want) {
					v.add(e.At, "the slots of token %d on %s changed from %v to %v", e.Token, e.Locks[i], want, slots)
				}
				if len(slots) != max(e.Permits, 1) || slices.Max(slots) >= e.Limit {
					v.add(e.At, "token %d has slots %v for %d of %d permits", e.Token, slots, max(e.Permits, 1), e.Limit)
				}
			}
		}
	}
	return v.list
}
