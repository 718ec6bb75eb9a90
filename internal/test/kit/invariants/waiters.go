package invariants

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// waitLag is how late a wait or an unclaimed grant may end on a healthy disk: a timer tick, the commit of the
// request, the commit that ends it, and the batch that each of those waits for.
const waitLag = 45 * time.Millisecond

// takeoverLag is how long a manager may take to learn that its node leads.
const takeoverLag = 10 * time.Millisecond

// noLimit is later than any time in a history.
const noLimit = 1000 * time.Hour

// waiterStory holds the events of one request that has waited.
type waiterStory struct {
	queued    Event
	calls     []Event // Served, in the order of their arrival
	end       Event   // Left or Granted
	holdEnd   time.Duration
	leaseEnd  time.Duration // noLimit if it has not ended; a large lease's waits are removed later, in steps
	ttl       time.Duration // of its implicit lease; 0 under an explicit one
	isGivenUp bool          // its client has canceled it
}

// WaitLimitsAreKept checks I17. A waiter leaves its queues no earlier than a wait limit that no retry has
// restarted. A disconnected waiter leaves them at the limit of its latest call, and its unclaimed grant
// lasts no longer than its wait or its lease would have.
func WaitLimitsAreKept(h *History) []Violation {
	v := &collector{name: "I17"}
	stories, unsteady := h.waiterStories()
	for _, request := range slices.Sorted(maps.Keys(stories)) {
		s := stories[request]
		if len(s.calls) == 0 || s.end.Kind == 0 {
			continue
		}
		if s.leftEarly(h.Rate, unsteady) {
			v.add(s.end.At, "request %d lost its queue position before its wait limit", request)
		}
		latest := s.latestCalls()
		if latest == nil || latest[0].Replacing {
			continue
		}
		var limit, disconnected time.Duration
		for _, call := range latest {
			limit = max(limit, limitOf(call, 1+h.Rate))
			disconnected = max(disconnected, call.At)
		}
		since := latest[0].Sent
		waitEnd := min(s.end.At, s.leaseEnd)
		if due := max(limit, disconnected) + waitLag; waitEnd > due && !unsteady.overlaps(since, due) {
			v.add(waitEnd, "disconnected request %d stayed in its queues %v too long", request, waitEnd-due)
		}
		if s.end.Kind != Granted || s.ttl == 0 {
			continue
		}
		expiry := disconnected + time.Duration(float64(s.ttl)*(1+h.Rate))
		// A leader that has inherited the waiter allows for the renewals of its predecessor.
		if due := max(min(limit, expiry), s.end.At) + waitLag; s.holdEnd > due && !unsteady.overlaps(s.queued.At, due) {
			v.add(s.holdEnd, "the unclaimed grant of request %d lasted %v too long", request, s.holdEnd-due)
		}
	}
	return v.list
}

// waiterStories returns the requests that have waited, and the periods in which the leader may have been late.
func (h *History) waiterStories() (map[uint64]*waiterStory, periods) {
	stories := map[uint64]*waiterStory{}
	story := func(request uint64) *waiterStory {
		if stories[request] == nil {
			stories[request] = &waiterStory{}
		}
		return stories[request]
	}
	var unsteady periods
	leaseEnds := map[uint64]time.Duration{}
	for _, e := range h.byTime() {
		switch e.Kind {
		case Disturbed, Leaderless, Slowed:
			unsteady = append(unsteady, period{e.At, max(e.At+takeoverLag, e.Until)})
		case LeaseMade:
			story(e.Request).ttl = e.TTL
		case Served:
			s := story(e.Request)
			s.calls = append(s.calls, e)
		case Canceling:
			story(e.Request).isGivenUp = true
		case Queued:
			story(e.Request).queued = e
		case Left, Granted:
			story(e.Request).end = e
		case LeaseEnded:
			leaseEnds[e.Lease] = e.At
		case HoldEnded:
			story(e.Request).holdEnd = e.At
		}
	}
	maps.DeleteFunc(stories, func(_ uint64, s *waiterStory) bool { return s.queued.Kind == 0 })
	for _, s := range stories {
		s.leaseEnd = cmp.Or(leaseEnds[s.queued.Lease], noLimit)
		slices.SortStableFunc(s.calls, func(a, b Event) int { return cmp.Compare(a.Sent, b.Sent) })
	}
	return stories, unsteady
}

// latestCalls returns the request's last call, after those that were still open at its arrival. The leader
// may have kept the limit of any of them. It returns nil unless all were disconnected before the wait ended.
func (s *waiterStory) latestCalls() (latest []Event) {
	last := s.calls[len(s.calls)-1]
	for _, call := range s.calls {
		if call.At < last.Sent {
			continue
		}
		if call.Cause != Disconnected || call.At >= s.end.At {
			return nil
		}
		latest = append(latest, call)
	}
	return latest
}

// leftEarly reports whether the server ended the wait although no limit had passed.
func (s *waiterStory) leftEarly(rate float64, unsteady periods) bool {
	if s.end.Kind != Left || s.end.Cause != Cleanly || s.isGivenUp {
		return false
	}
	for _, call := range s.calls {
		limit := limitOf(call, 1-rate)
		isRestarted := slices.ContainsFunc(s.calls, func(retry Event) bool {
			isInTime := call.At < retry.Sent && retry.Sent < limit
			return isInTime && !unsteady.overlaps(retry.Sent, s.end.At)
		})
		if limit <= s.end.At && !isRestarted {
			return false
		}
	}
	return true
}

// limitOf returns when a call's wait ends, if the leader's clock stretches time by a factor.
func limitOf(call Event, factor float64) time.Duration {
	if call.Forever {
		return noLimit
	}
	return call.Sent + time.Duration(float64(call.Wait)*factor)
}

type period struct{ from, to time.Duration }

type periods []period

func (list periods) overlaps(from, to time.Duration) bool {
	return slices.ContainsFunc(list, func(p period) bool { return p.from <= to && from <= p.to })
}
