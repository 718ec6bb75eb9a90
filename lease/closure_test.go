package lease

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

func TestClosureLastsItsTimeAcrossLeaders(t *testing.T) {
	const length = 72 * time.Hour
	for _, how := range []string{"failover", "restart", "transfer"} {
		synctest.Test(t, func(t *testing.T) {
			r, l := startScript(t)
			defer func() { r.stop() }()
			begin, most := time.Now(), length+maxClosedMark
			r.mustDo(&CloseRequest{Name: "a", For: length})
			time.Sleep(length/2 + 9*time.Minute)
			switch how {
			case "failover":
				l.lead(2)
			case "restart":
				r.stop()
				store := NewStore(0)
				store.Restore(restoreFrom(t, r.store))
				r = start(t, store, newScript(store))
			case "transfer":
				<-l.startTransfer(1)
				l.lead(2)
				most = length
			}
			r.mustAcquire(AcquireRequest{Names: []string{"a"}, TTL: time.Second, Wait: WaitForever})
			if took := time.Since(begin); took < length || took > most+tick {
				t.Errorf("%s: closed for %v, want from %v to %v", how, took, length, most)
			}
		})
	}
}

func TestClosingAgainReplacesTheTime(t *testing.T) {
	for _, second := range []time.Duration{time.Minute, 2 * time.Hour} {
		bubble(t, func(t *testing.T, r *rig) {
			r.mustDo(&CloseRequest{Name: "a", For: time.Hour})
			time.Sleep(time.Minute)
			r.mustDo(&CloseRequest{Name: "a", For: second})
			begin := time.Now()
			r.mustAcquire(AcquireRequest{Names: []string{"a"}, TTL: time.Second, Wait: WaitForever})
			checkDuration(t, "granted", time.Since(begin), second)
		})
	}
}

// TestLockReportsHowLongItIsClosed checks the time that keeps clients from recalling holders in vain.
func TestLockReportsHowLongItIsClosed(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.mustAcquire(AcquireRequest{Names: []string{"pool"}, TTL: time.Hour, Mode: machine.Shared, Limit: 2})
		for _, step := range []struct {
			request CloseRequest
			want    time.Duration
		}{
			{CloseRequest{Slot: "0", For: 3 * time.Minute}, 0},
			{CloseRequest{Slot: "1", For: 2 * time.Minute}, 2 * time.Minute},
			{CloseRequest{For: 5 * time.Minute}, 5 * time.Minute},
		} {
			step.request.Name = "pool"
			r.mustDo(&step.request)
			if k, _, _ := r.StaleLock("pool"); k.ClosedRemaining != step.want || k.DelayRemaining != step.want {
				t.Errorf("after %+v: closed for %v and delayed for %v, want %v", step.request, k.ClosedRemaining, k.DelayRemaining, step.want)
			}
		}
	})
}

func TestRefusalsNameTheClosure(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.mustAcquire(AcquireRequest{Names: []string{"held"}, TTL: time.Hour, Owner: "bob"})
		r.release(r.mustAcquire(AcquireRequest{Names: []string{"nightly"}, TTL: time.Hour, Owner: "cron", AtLeast: time.Hour}))
		r.mustDo(&CloseRequest{Name: "pool", For: 2 * time.Hour, By: "erik", Slot: "y", Slots: []string{"x", "y"}})
		for _, name := range []string{"free", "held"} {
			r.mustDo(&CloseRequest{Name: name, For: time.Minute, By: "script"})
			r.mustDo(&CloseRequest{Name: name, For: time.Hour, By: "dana", Reason: "freeze"})
		}
		r.mustDo(&CloseRequest{Name: "pool", For: time.Hour, By: "dana", Slot: "x", Slots: []string{"x", "y"}})
		const until = " until 2000-01-01T01:00:00Z"
		for _, test := range []struct {
			request AcquireRequest
			want    string
		}{
			{AcquireRequest{Names: []string{"free"}}, `lock "free" is closed by dana` + until + ` ("freeze")`},
			{AcquireRequest{Names: []string{"held"}}, `held by bob with token 1; lock "held" is closed by dana` + until},
			{AcquireRequest{Names: []string{"nightly"}}, `lock "nightly" is closed by cron` + until + ` (minimum hold time)`},
			{AcquireRequest{Names: []string{"pool"}, Mode: machine.Shared, Limit: 2}, `slot "x" of lock "pool" is closed by dana` + until},
			{AcquireRequest{Names: []string{"another", "free"}, Wait: time.Second}, `lock "free" is closed by dana` + until},
		} {
			test.request.TTL = time.Minute
			if _, err := r.Acquire(t.Context(), test.request); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("Acquire(%q) = %v, want %q", test.request.Names, err, test.want)
			}
		}
	})
}

func TestCloseIsValidated(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		for _, test := range []struct {
			request CloseRequest
			field   string
		}{
			{CloseRequest{Name: "a"}, "duration"},
			{CloseRequest{Name: "a", For: LongestHoldLimit + 1}, "duration"},
			{CloseRequest{For: time.Hour}, "name"},
			{CloseRequest{Name: "a", For: time.Hour, Reason: strings.Repeat("x", MaxReason+1)}, "reason"},
			{CloseRequest{Name: "a", For: time.Hour, Slots: []string{"x"}}, "slot"},
			{CloseRequest{Name: "a", For: time.Hour, Slot: "y", Slots: []string{"x"}}, "slot"},
			{CloseRequest{Name: "a", For: time.Hour, Slot: "x\n", Slots: []string{"x\n"}}, "slot"},
			{CloseRequest{Name: "a", For: time.Hour, Slot: "x", Slots: []string{"x", "y,z"}}, "slots"},
		} {
			_, err := r.Do(t.Context(), &test.request)
			if bad, ok := errors.AsType[*InvalidError](err); !ok || bad.Field != test.field {
				t.Errorf("%+v returned %v, want an invalid %s", test.request, err, test.field)
			}
		}
		r.checkEmpty()
	})
}

// closersOf names what keeps a lock or its slots closed.
func closersOf(r *rig, name string) string {
	k, _, _ := r.StaleLock(name)
	var names []string
	for _, c := range k.Closures {
		if c.MinHold {
			names = append(names, "minimum")
		} else {
			names = append(names, c.By)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestOpenSparesOthersClosures(t *testing.T) {
	freeze := CloseRequest{By: "dana"}
	own := CloseRequest{By: "script"}
	slot := CloseRequest{By: "dana", Slot: "x", Slots: []string{"x", "y"}}
	for name, c := range map[string]struct {
		hasMinHold bool
		closures   []CloseRequest
		open       OpenRequest
		want       string // what is left after opening twice
	}{
		"a freeze":                      {closures: []CloseRequest{freeze}, want: "dana"},
		"a freeze and its own":          {closures: []CloseRequest{freeze, own}, want: "dana"},
		"a slot":                        {closures: []CloseRequest{slot}, open: OpenRequest{Slot: "x"}, want: "dana"},
		"all":                           {closures: []CloseRequest{freeze, own}, open: OpenRequest{Which: machine.AllClosures}},
		"a minimum hold time":           {hasMinHold: true},
		"a minimum hold time, with own": {hasMinHold: true, open: OpenRequest{Which: machine.OnlyOwn}, want: "minimum"},
		"both":                          {hasMinHold: true, closures: []CloseRequest{freeze}, want: "dana minimum"},
		"both, and its own":             {hasMinHold: true, closures: []CloseRequest{freeze, own}, want: "dana minimum"},
		"a slot and a minimum":          {hasMinHold: true, closures: []CloseRequest{slot}, open: OpenRequest{Slot: "x"}, want: "dana minimum"},
	} {
		bubble(t, func(t *testing.T, r *rig) {
			if c.hasMinHold {
				r.mustAcquire(AcquireRequest{Names: []string{"a"}, TTL: time.Hour, AtLeast: time.Hour})
			}
			for _, closure := range c.closures {
				closure.Name = "a"
				closure.For = time.Hour
				r.mustDo(&closure)
			}
			c.open.Name = "a"
			c.open.By = "script"
			for range 2 {
				r.Do(t.Context(), &c.open) // most of these are refused
			}
			if got := closersOf(r, "a"); got != c.want {
				t.Errorf("%s: closed by %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestOpenSparesAClosureThatBeginsAfterItsRead(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.mustAcquire(AcquireRequest{Names: []string{"a"}, TTL: time.Hour, AtLeast: time.Hour})
		time.Sleep(time.Millisecond) // so that the closure has another Since
		selected, err := (&OpenRequest{Name: "a", By: "script"}).task(r.Manager)
		if err != nil {
			t.Fatal(err)
		}
		r.mustDo(&CloseRequest{Name: "a", For: time.Hour, By: "dana"})
		done := make(chan Reply, 1)
		selected.from().done = done
		r.inbox.put(selected)
		<-done
		if got := closersOf(r, "a"); got != "dana minimum" {
			t.Errorf("closed by %q, want dana and the minimum hold time", got)
		}
	})
}

func TestOpenWithSinceEndsAnotherOperatorsClosure(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		r.mustDo(&CloseRequest{Name: "a", For: time.Hour, By: "dana"})
		k, _, _ := r.StaleLock("a")
		r.mustDo(&OpenRequest{Name: "a", By: "erin", Since: k.Closures[0].Since})
		if got := closersOf(r, "a"); got != "" {
			t.Errorf("closed by %q, want an open lock", got)
		}
	})
}
