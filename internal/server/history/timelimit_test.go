package history

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestPageTimeLeavesRoomForTheResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ timeout, waited, want time.Duration }{
			{time.Minute, 0, time.Second},
			{time.Minute, 4 * time.Second, 500 * time.Millisecond},
			{600 * time.Millisecond, 0, 300 * time.Millisecond},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			got := pageTime(ctx, c.waited)
			cancel()
			if got != c.want {
				t.Errorf("page time with %v left, after a wait of %v = %v, want %v", c.timeout, c.waited, got, c.want)
			}
		}
	})
}

func TestSlowScanHasShortBatches(t *testing.T) {
	slow := func(c *Config) { c.Clock = &steppedClock{Clock: c.Clock, startShift: maxBatchTime} } // everything takes that long
	withRig(t, slow, func(r *rig) {
		const holds = 100
		r.churn(holds, time.Minute, numbered)
		s, err := r.Scan(r.Context(), Query{Until: forever})
		total := 0
		for err == nil && !s.IsDone() {
			var spans []Span
			spans, err = s.Next(r.Context())
			total += len(spans)
			if len(spans) > stepsPerCheck {
				r.Fatalf("a batch has %d spans, want at most %d", len(spans), stepsPerCheck)
			}
		}
		if err != nil || total != holds {
			r.Errorf("scan = %d spans, %v, want %d", total, err, holds)
		}
	})
}

func TestSlowSearchForASuccessSaysWhereItStopped(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.run("job", "ok")
		r.pass(time.Second)
		succeeded := now()
		for range 3 * stepsPerCheck {
			r.run("job", "fail")
			r.pass(time.Second)
		}
		q := Query{Name: "job", Filter: Latest}
		if got := r.query(q).Entries; len(got) != 2 {
			r.Errorf("got %d entries, want the last hold and the last success", len(got))
		}
		if page, _ := r.querySlowly(q); len(page.Entries) != 1 || page.Since < succeeded {
			r.Errorf("slow page = %d entries since %d, want only the last hold, and a start after %d", len(page.Entries), page.Since, succeeded)
		}
	})
}

// TestPageKeepsTheGapOfItsFirstBatch lets the recorder catch up in the middle of a page, behind the part that has been read.
func TestPageKeepsTheGapOfItsFirstBatch(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(minBatch*3/2, time.Second, numbered)
		stall := make(chan struct{})
		r.stall.Store(&stall)
		r.acquire("late", "a/missed")
		page := r.query(Query{Contains: "missed", NextReadable: func(from string) (string, bool) {
			if r.stall.Swap(nil) != nil {
				close(stall)
				synctest.Wait()
			}
			return from, true
		}})
		if isOpenEnded := func(p Period) bool { return p.To == forever }; len(page.Entries) != 0 || !slices.ContainsFunc(page.Gaps, isOpenEnded) {
			r.Errorf("page = %d entries and the gaps %v, want no entry and a gap without an end", len(page.Entries), page.Gaps)
		}
	})
}
