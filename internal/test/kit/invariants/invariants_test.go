package invariants

import (
	"strings"
	"testing"
	"time"
)

const s = time.Second

// good returns a history that covers a typical run and satisfies every invariant.
func good() []Event {
	return []Event{
		{At: 0, Kind: Asked, Who: 1, Request: 1},
		{At: 1, Kind: LeaseMade, Lease: 1, TTL: 10 * s},
		{At: 1, Kind: Granted, Request: 1, Lease: 1, Token: 1, Locks: []string{"a"}},
		{At: 2, Kind: Acquired, Who: 1, Request: 1, Lease: 1, Token: 1, Locks: []string{"a"}, TTL: 10 * s},
		{At: 2, Kind: Renewed, Lease: 1, TTL: 10 * s},
		{At: 2, Kind: Believes, Who: 1, Locks: []string{"a"}, Token: 1, Until: 9 * s},
		{At: 3, Kind: Wrote, Locks: []string{"a"}, Token: 1, Floor: 1},
		{At: 3, Kind: Asked, Who: 2, Request: 2},
		{At: 3, Kind: Asked, Who: 3, Request: 3},
		{At: 4, Kind: LeaseMade, Lease: 2, TTL: 20 * s},
		{At: 4, Kind: Queued, Request: 2, Locks: []string{"a"}},
		{At: 5, Kind: LeaseMade, Lease: 3, TTL: 20 * s},
		{At: 5, Kind: Queued, Request: 3, Locks: []string{"a"}},
		{At: 6, Kind: Read, Sent: 5, Locks: []string{"a"}, Holders: []uint64{1}},
		{At: 10 * s, Kind: HoldEnded, Token: 1, Cause: Expired},
		{At: 10 * s, Kind: LeaseEnded, Lease: 1, Cause: Expired},
		{At: 10 * s, Kind: Touched, Lease: 2},
		{At: 10 * s, Kind: Granted, Request: 2, Lease: 2, Token: 2, Locks: []string{"a"}},
		{At: 11 * s, Kind: Acquired, Who: 2, Request: 2, Lease: 2, Token: 2, Locks: []string{"a"}, Sent: 3, TTL: 20 * s},
		{At: 11 * s, Kind: Believes, Who: 2, Locks: []string{"a"}, Token: 2, Until: 18 * s},
		{At: 11 * s, Kind: Wrote, Locks: []string{"a"}, Token: 2, Floor: 2},
		{At: 12 * s, Kind: Left, Request: 3, Locks: []string{"a"}},
		{At: 12 * s, Kind: LeaseEnded, Lease: 3, Cause: Cleanly},
		{At: 13 * s, Kind: Canceled, Who: 3, Request: 3},
		{At: 14 * s, Kind: Releasing, Who: 2, Token: 2},
		{At: 14 * s, Kind: Doubts, Who: 2, Token: 2},
		{At: 15 * s, Kind: HoldEnded, Token: 2, Cause: Cleanly},
		{At: 15 * s, Kind: LeaseEnded, Lease: 2, Cause: Cleanly},
		{At: 16 * s, Kind: Released, Who: 2, Token: 2},
		{At: 16 * s, Kind: Applied, Who: 1, Index: 9, Hash: 7},
		{At: 17 * s, Kind: Applied, Who: 2, Index: 9, Hash: 7},
		{At: 18 * s, Kind: Read, Sent: 17 * s, Locks: []string{"a"}},
		{At: 19 * s, Kind: Healed},
		{At: 20 * s, Kind: Progressed, Who: 1, Sent: 18 * s},
	}
}

func violations(events []Event) []Violation {
	h := &History{Rate: 0, Lag: s / 100, Heal: 5 * s, End: 30 * s}
	for _, e := range events {
		h.Add(e)
	}
	return All(h)
}

func TestGoodHistory(t *testing.T) {
	for _, v := range violations(good()) {
		t.Error(v)
	}
}

// TestBadHistories corrupts the good history in one way at a time and checks that the right
// invariant reports it.
func TestBadHistories(t *testing.T) {
	at := func(list []Event, kind Kind, n int) *Event {
		for i := range list {
			if list[i].Kind == kind {
				if n--; n < 0 {
					return &list[i]
				}
			}
		}
		panic("the good history has no such event")
	}
	for _, c := range []struct {
		name, invariant, says string
		spoil                 func([]Event) []Event
	}{
		{"a late write is accepted", "I1", "accepted a write under token 1", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Wrote, Locks: []string{"a"}, Token: 1, Floor: 1})
		}},
		{"a floor is too high", "I1", "has floor 2, but the lowest live token is 1", func(l []Event) []Event {
			at(l, Granted, 0).Floors = []uint64{2}
			return l
		}},
		{"a late write passes a floor that is too low", "I1", "accepted a write under token 1 after floor 2", func(l []Event) []Event {
			at(l, Wrote, 1).Floor = 1
			return append(l, Event{At: 12 * s, Kind: Wrote, Locks: []string{"a"}, Token: 1, Floor: 1})
		}},
		{"two exclusive holders overlap", "I1", "so does client 1 with token 1", func(l []Event) []Event {
			at(l, Believes, 0).Until = 12 * s
			return l
		}},
		{"a shared and an exclusive holder overlap", "I1", "considers a held", func(l []Event) []Event {
			return append(l, Event{At: 12 * s, Kind: Believes, Who: 9, Token: 9, Locks: []string{"a"}, Shared: true, Until: 13 * s})
		}},
		{"a limit is exceeded", "I1", "whose limit is 1", func(l []Event) []Event {
			for who := range 2 {
				l = append(l, Event{At: 20 * s, Kind: Believes, Who: who, Token: uint64(20 + who), Locks: []string{"b"}, Shared: true, Limit: 1, Until: 25 * s})
			}
			return l
		}},
		{"permits exceed a limit", "I1", "claim 4 permits of b, whose limit is 3", func(l []Event) []Event {
			for who := range 2 {
				l = append(l, Event{At: 20 * s, Kind: Believes, Who: who, Token: uint64(20 + who), Locks: []string{"b"}, Shared: true, Limit: 3, Permits: 2, Until: 25 * s})
			}
			return l
		}},
		{"a recalled hold ends too early", "I4", "was recalled 1s before the time promised", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Promised, Token: 9, Sent: 18 * s, TTL: 4 * s}, Event{At: 21 * s, Kind: HoldEnded, Token: 9, Cause: Recalled})
		}},
		{"a token is granted twice", "I2", "token 1 of [a] was granted after token 1", func(l []Event) []Event {
			at(l, Granted, 1).Token = 1
			return l
		}},
		{"clients see tokens decrease", "I2", "was sent after token 2 was acknowledged", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Acquired, Request: 8, Token: 1, Sent: 19 * s})
		}},
		{"token 0", "I2", "token 0", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Acquired, Request: 8, Sent: 19 * s})
		}},
		{"two requests get the same token", "I2", "granted to requests", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Acquired, Request: 8, Token: 2, Sent: 5})
		}},
		{"an acknowledged grant is not in the store", "I3", "never granted", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Acquired, Request: 8, Token: 88, Sent: 19 * s})
		}},
		{"a grant is acknowledged before its commit", "I3", "before its grant was committed", func(l []Event) []Event {
			at(l, Acquired, 1).At = 9 * s
			return l
		}},
		{"a request is granted twice", "I3", "was granted token 1 and token 3", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Granted, Request: 1, Token: 3, Locks: []string{"a"}})
		}},
		{"a request gets two different responses", "I3", "received both token", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Acquired, Request: 1, Token: 2, Sent: 3})
		}},
		{"an acknowledged release is lost", "I3", "the hold had not ended", func(l []Event) []Event {
			at(l, HoldEnded, 1).At = 17 * s
			return l
		}},
		{"an acknowledged revocation is lost", "I3", "the lease had not ended", func(l []Event) []Event {
			return append(l, Event{At: 11 * s, Kind: Revoked, Lease: 2})
		}},
		{"a read misses a hold", "I3", "is missing token 1", func(l []Event) []Event {
			at(l, Read, 0).Holders = nil
			return l
		}},
		{"a read shows what was released", "I3", "shows a held with token 2", func(l []Event) []Event {
			at(l, Read, 1).Holders = []uint64{2}
			return l
		}},
		{"a lease ends early", "I4", "before the time promised", func(l []Event) []Event {
			at(l, LeaseEnded, 0).At = 9 * s
			return l
		}},
		{"a lease ends late", "I5", "longer than its TTL", func(l []Event) []Event {
			at(l, LeaseEnded, 0).At = 10*s + s/2
			return l
		}},
		{"a lease never ends", "I5", "longer than its TTL", func(l []Event) []Event {
			return append(l, Event{At: 5 * s, Kind: LeaseMade, Lease: 9, TTL: s})
		}},
		{"a waiter is passed over", "I6", "ahead of 2", func(l []Event) []Event {
			*at(l, Granted, 1) = Event{At: 10 * s, Kind: Granted, Request: 3, Lease: 3, Token: 2, Locks: []string{"a"}}
			return l
		}},
		{"a waiter is forgotten", "I6", "never got a response", func(l []Event) []Event {
			return append(l, Event{At: 5 * s, Kind: Asked, Who: 5, Request: 5})
		}},
		{"a waiter is dropped from the queue", "I6", "had no wait limit", func(l []Event) []Event {
			at(l, Asked, 2).Forever = true
			at(l, Left, 0).Cause = Cleanly
			return l
		}},
		{"a canceled waiter is granted", "I6", "its abandonment was acknowledged", func(l []Event) []Event {
			return append(l, Event{At: 20 * s, Kind: Granted, Request: 3, Token: 3, Locks: []string{"a"}})
		}},
		{"replicas differ", "I7", "at index 9", func(l []Event) []Event {
			at(l, Applied, 1).Hash = 8
			return l
		}},
		{"no progress", "I8", "no client was served", func(l []Event) []Event { return l[:len(l)-1] }},
		{"an overdue hold ends before a promise", "I4", "was overdue 1s before the time promised", func(l []Event) []Event {
			return append(l, append(limited(4*s, 4*s), Event{At: 2 * s, Kind: Promised, Token: 9, Sent: 2 * s, TTL: 3 * s})...)
		}},
		{"a hold is overdue early", "I9", "overdue 1s before its limit", func(l []Event) []Event { return append(l, limited(4*s, 3*s)...) }},
		{"a hold without a limit is overdue", "I9", "without a limit", func(l []Event) []Event { return append(l, limited(0, 3*s)...) }},
		{"a hold is overdue late", "I9", "longer than its limit", func(l []Event) []Event { return append(l, limited(4*s, 5*s)...) }},
		{"a limited hold never ends", "I9", "longer than its limit", func(l []Event) []Event { return append(l, limited(4*s, 0)[0]) }},
		{"a failover restarts a limit", "I9", "longer than its limit", func(l []Event) []Event {
			return append(l, append(limited(10*s, 15*s), Event{At: 5 * s, Kind: Disturbed})...)
		}},
		{"a lock reopens early", "I11", "granted 1s before the end", func(l []Event) []Event { return append(l, closedFor(4*s, 3*s)...) }},
		{"a lock reopens late", "I11", "longer than its minimum", func(l []Event) []Event { return append(l, closedFor(4*s, 5*s)...) }},
		{"a failover restarts a minimum hold time", "I11", "longer than its minimum", func(l []Event) []Event {
			return append(l, append(closedFor(10*s, 15*s), Event{At: 5 * s, Kind: Disturbed})...)
		}},
		{"a used grant opens its lock", "I12", "work started under token 8", func(l []Event) []Event {
			opened := Event{At: s, Kind: Reopened, Locks: []string{"cron"}, Token: 8, Cause: Cleanly}
			return append(l, closedFor(4*s, 4*s)[0], opened, Event{At: 2 * s, Kind: Believes, Token: 8})
		}},
		{"an abandoned grant keeps its lock closed", "I12", "cron stays closed", func(l []Event) []Event {
			return append(l, closedFor(4*s, 4*s)[0], Event{At: s, Kind: Canceled, Request: 8})
		}},
		{"a slot is shared", "I10", "both have slot 1 of b", func(l []Event) []Event { return append(l, slotted(8, 0, 1), slotted(9, 1)) }},
		{"a slot changes", "I10", "changed from [0] to [1]", func(l []Event) []Event { return append(l, slotted(9, 0), saw(1, 1)) }},
		{"a slot is missing", "I10", "for 2 of 3 permits", func(l []Event) []Event { return append(l, slotted(9, 0), saw(2, 0)) }},
		{"a slot exceeds the limit", "I10", "has slots [3]", func(l []Event) []Event { return append(l, slotted(9, 3), saw(1, 3)) }},
		{"progress comes late", "I8", "after the last fault", func(l []Event) []Event {
			at(l, Progressed, 0).At = 29 * s
			return l
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, v := range violations(c.spoil(good())) {
				if v.Invariant == c.invariant && strings.Contains(v.String(), c.says) {
					return
				}
			}
			t.Errorf("%s did not report the violation; got: %v", c.invariant, violations(c.spoil(good())))
		})
	}
}

// limited returns a hold with token 9 that is granted at time 0 and ends overdue.
func limited(atMost, end time.Duration) []Event {
	return []Event{{Kind: Granted, Request: 9, Token: 9, AtMost: atMost}, {At: end, Kind: HoldEnded, Token: 9, Cause: Overdue}}
}

// closedFor returns a grant at time 0 with a minimum hold time, and the lock's next grant.
func closedFor(atLeast, next time.Duration) []Event {
	lock := []string{"cron"}
	return []Event{
		{Kind: Granted, Request: 8, Token: 8, Locks: lock, AtLeast: atLeast},
		{At: next, Kind: Reopened, Locks: lock}, {At: next, Kind: Granted, Request: 9, Token: 9, Locks: lock},
	}
}

func slotted(token uint64, slots ...int) Event {
	return Event{Kind: Granted, Request: token, Token: token, Locks: []string{"b"}, Slots: [][]int{slots}}
}

func saw(permits int, slots ...int) Event {
	return Event{Kind: SawSlots, Token: 9, Locks: []string{"b"}, Slots: [][]int{slots}, Limit: 3, Permits: permits}
}

// TestGoodHolds checks that a failover may repeat one step of a limit, and that slots are reused.
func TestGoodHolds(t *testing.T) {
	l := append(good(), limited(10*s, 12*s)...)
	l = append(l, Event{At: 5 * s, Kind: Leaderless}, Event{At: 6 * s, Kind: Disturbed})
	l = append(l, slotted(10, 0), Event{Kind: HoldEnded, Token: 10}, slotted(11, 0))
	for _, v := range violations(l) {
		t.Error(v)
	}
}

func TestEndedByOthersIsCoveredByFencingOnly(t *testing.T) {
	l := good()
	for i := range l {
		if l[i].Kind == Believes && l[i].Token == 1 {
			l[i].Until = 12 * s
		}
		if l[i].Kind == HoldEnded && l[i].Token == 1 || l[i].Kind == LeaseEnded && l[i].Lease == 1 {
			l[i].Cause = ByOthers
		}
	}
	for _, v := range violations(l) {
		t.Error(v)
	}
}
