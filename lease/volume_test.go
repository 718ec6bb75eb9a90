//go:build full

package lease

import (
	"testing"
	"time"
)

func TestTimersBeyondTheWheel(t *testing.T) {
	w := newWheel()
	var fired []time.Duration
	now := time.Duration(0)
	year := 365 * 24 * time.Hour
	far := &timer{deadline: saturatingAdd(now, year)}
	w.arm(far)
	forGood := &timer{deadline: saturatingAdd(now, 1<<63-1)}
	w.arm(forGood)
	for len(fired) == 0 {
		at, ok := w.next()
		if !ok {
			t.Fatal("lost")
		}
		// Every wake-up on the way is as late as it may be.
		now = max(at, min(now+24*time.Hour, year))
		w.advance(now, 1<<30, func(*timer) { fired = append(fired, now) })
	}
	if fired[0] < year || fired[0] > year+24*time.Hour {
		t.Errorf("a timer of a year fired after %v", fired)
	}
	if !forGood.armed() {
		t.Error("a timer that is never due fired")
	}
}
