package client

import (
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// wait is an unanswered acquisition with a lease of its own: the client renews
// the lease by the request id, so that its place in the queue does not depend
// on one connection. renewal.mu guards its fields.
type wait struct {
	request  uint64
	ttl      time.Duration
	next     time.Duration // when to renew
	sent     time.Duration // when the last renewal was sent
	since    time.Duration // when the last answered renewal was sent
	inFlight bool
	slack    uint8         // how often the time for an answer was doubled
	asked    time.Duration // when the current attempt was made
	repeats  uint8         // attempts made because the previous one got no answer
	again    chan struct{} // buffered, one: the current attempt will get no answer

	before, after *wait // in renewal's list of waits; nil when it is over
}

// newWait returns the wait of a request that began at some time, for beginRequest.
func (r *renewal) newWait(request uint64, ttl, began time.Duration) *wait {
	w, ok := r.freeWaits.Get().(*wait)
	if !ok {
		w = &wait{again: make(chan struct{}, 1)}
	}
	*w = wait{request: request, ttl: ttl, next: began + ttl/3, since: began, asked: began, again: w.again}
	return w
}

// beginAttempt records that a wait's acquisition is sent again. Its request id changes
// if the earlier request has ended.
func (r *renewal) beginAttempt(w *wait, request uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w.request, w.asked = request, r.now()
	w.drain()
}

func (r *renewal) requestOf(w *wait) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return w.request
}

// lastRenewal returns when the last renewal of a wait was sent; 0 for never.
func (r *renewal) lastRenewal(w *wait) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return w.sent
}

// endWait stops renewing a wait. The caller must hold r.mu.
func (r *renewal) endWait(w *wait) {
	w.before.after, w.after.before = w.after, w.before
	w.before, w.after = nil, nil
	if !w.inFlight { // nobody else uses it: most are never renewed
		w.drain()
		r.freeWaits.Put(w)
	}
}

// drain drops a signal that was meant for an earlier attempt.
func (w *wait) drain() {
	select {
	case <-w.again:
	default:
	}
}

// applyRenewal applies the answer to a renewal; nil for none. The caller must
// hold renewal.mu.
func (w *wait) applyRenewal(now time.Duration, request uint64, r *pb.KeepAliveResponse_Request) {
	w.inFlight = false
	if w.request != request || w.after == nil {
		return
	}
	if r == nil {
		// A server that is far away needs longer. It has renewed the wait all the
		// same, and would for ever keep a grant that this client never hears of.
		if w.next = now + retryAfter(w.ttl); w.pace() < 3*maxAttempt {
			w.slack++
		}
		return
	}
	w.next, w.since = w.sent+w.ttl/3, w.sent
	if now-w.sent < w.ttl/3 {
		w.slack = 0
	}
	if r.GetProblem() == nil && r.GetWaiting() && r.GetAttached() {
		w.repeats = 0
		return
	}
	// The request was granted, has ended, has not arrived, or waits without a
	// call: another attempt finds out, unless the answer to this one is on its
	// way. Each time that answer gets twice as long; otherwise it would never
	// arrive where a round trip takes longer than a renewal.
	if w.sent < w.asked || now < w.asked+min(20*time.Millisecond, w.ttl/8)<<w.repeats {
		return
	}
	if w.repeats < 8 { // 5 s
		w.repeats++
	}
	signal(w.again)
}

// pace is used as the TTL of a wait: an answer to a renewal may take a third of
// it.
func (w *wait) pace() time.Duration { return w.ttl << w.slack }
