package client

import (
	"testing"
	"time"

	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// newTestWait returns a client whose clock the test controls, and a wait on that client.
func newTestWait(ttl time.Duration) (c *Client, w *wait, now *time.Duration) {
	now = new(time.Duration)
	*now = time.Minute
	c = newClient(func(c *Client) { c.now = func() time.Duration { return *now } })
	w = c.renewal.newWait(7, ttl, *now)
	c.renewal.beginRequest(w)
	return c, w, now
}

// TestWaitRenewalTimeoutGrows checks that the timeout grows when responses arrive too late. The
// server may still have renewed the wait, so a distant client could otherwise renew forever a
// grant that it does not know about.
func TestWaitRenewalTimeoutGrows(t *testing.T) {
	const ttl = 900 * time.Millisecond
	_, w, now := newTestWait(ttl)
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

// TestAttemptGetsTimeForItsResponse checks that the client does not restart an attempt every
// time a renewal suggests it. Otherwise an attempt that takes longer than a renewal would never
// complete.
func TestAttemptGetsTimeForItsResponse(t *testing.T) {
	const ttl = 900 * time.Millisecond
	c, w, now := newTestWait(ttl)
	const there = 700 * time.Millisecond // round-trip time
	attempts := 0
	attempt := func() {
		c.renewal.beginAttempt(w, 7)
		attempts++
	}
	attempt()
	for granted := w.attemptedAt + there; *now < granted; {
		w.sent = *now
		*now += there / 5 // a renewal is faster, because it writes nothing to the log
		w.applyRenewal(*now, 7, &pb.KeepAliveResponse_Request{})
		select {
		case <-w.retry:
			attempt()
			granted = w.attemptedAt + there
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
	case <-w.retry:
		t.Error("retried because of a renewal that is older than the attempt")
	default:
	}
}
