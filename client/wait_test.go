package client

import (
	"testing"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// waiting returns a client whose time the test sets, and a wait of that client.
func waiting(ttl time.Duration) (c *Client, w *wait, now *time.Duration) {
	now = new(time.Duration)
	*now = time.Minute
	c = newClient(WithTimeline(func() time.Duration { return *now }))
	w = c.renewal.newWait(7, ttl, *now)
	c.renewal.beginRequest(w)
	return c, w, now
}

// TestAnAnswerFromFarAwayIsWaitedForLonger: the server may have acted although
// its answer comes too late. A client so far away that every answer came too
// late would renew, for ever, a grant that it does not know of.
func TestAnAnswerFromFarAwayIsWaitedForLonger(t *testing.T) {
	const ttl = 900 * time.Millisecond
	_, w, now := waiting(ttl)
	patience := func() time.Duration { return makeBatches(*now, nil, []*wait{w})[0].timeout }
	if got := patience(); got != ttl/3 {
		t.Errorf("at first %v", got)
	}
	for range 2 {
		w.applyRenewal(*now, 7, nil)
	}
	if got := patience(); got != 4*ttl/3 {
		t.Errorf("after two that were not answered in time %v", got)
	}
	for range 20 {
		w.applyRenewal(*now, 7, nil)
	}
	if got := patience(); got != maxAttempt {
		t.Errorf("at most %v", got)
	}
	w.sent = *now
	*now += time.Second
	w.applyRenewal(*now, 7, &pb.KeepAliveResponse_Request{})
	if got := patience(); got != maxAttempt {
		t.Errorf("after a late answer %v", got)
	}
	w.sent = *now
	*now += ttl / 10
	w.applyRenewal(*now, 7, &pb.KeepAliveResponse_Request{})
	if got := patience(); got != ttl/3 {
		t.Errorf("after one in time %v", got)
	}
}

// TestAnAttemptHasTimeForItsAnswer: a renewal may tell that the server waits
// for another attempt. If the client gave an attempt up each time, it would
// never be answered when an answer takes longer than a renewal.
func TestAnAttemptHasTimeForItsAnswer(t *testing.T) {
	const ttl = 900 * time.Millisecond
	c, w, now := waiting(ttl)
	const there = 700 * time.Millisecond // there and back
	attempts := 0
	attempt := func() {
		c.renewal.beginAttempt(w, 7)
		attempts++
	}
	attempt()
	for granted := w.asked + there; *now < granted; {
		w.sent = *now
		*now += there / 5 // a renewal is answered sooner, as nothing is written to the log
		w.applyRenewal(*now, 7, &pb.KeepAliveResponse_Request{})
		select {
		case <-w.again:
			attempt()
			granted = w.asked + there
		default:
		}
		if attempts > 10 {
			t.Fatalf("%d attempts", attempts)
		}
	}
	// A renewal sent before the attempt says nothing about it.
	*now += time.Minute
	sent := *now
	*now += there
	attempt()
	w.sent = sent
	*now += time.Minute
	w.applyRenewal(*now, 7, &pb.KeepAliveResponse_Request{})
	select {
	case <-w.again:
		t.Error("asked again because of a renewal that is older than the attempt")
	default:
	}
}
