package history

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// closeLock acquires and releases a lock with a minimum hold time of an hour. It returns the commands that
// end that time, and that report the grant as unused.
func (r *rig) closeLock(owner, name string) (*machine.EndDelay, *machine.Abandon) {
	c := r.request(owner, name)
	c.AtLeast = machine.Duration(time.Hour)
	events := r.apply(c, &machine.Abandon{Caller: c.Caller, Request: c.Request}).Events
	started := slices.IndexFunc(events, func(e machine.Event) bool { return e.Kind == machine.EventDelayStarted })
	return &machine.EndDelay{Name: name, Delay: events[started].Delay.ID}, &machine.Abandon{Caller: c.Caller, Request: c.Request, Unused: true}
}

// wantClosed checks the closed periods that overlap the time since a stamp. No hold may overlap it.
func (r *rig) wantClosed(since int64, want ...string) {
	r.Helper()
	var got []string
	for _, e := range r.query(Query{Since: since, Limit: 2}).Entries {
		if e.Closed == nil || e.Token != 0 {
			r.Fatalf("entry = %+v, want a closed period without a token of its own", e)
		}
		end := fmt.Sprint(time.Duration(e.End-e.Start), " ", e.Cause, " ", e.By, ":", e.Reason)
		if e.IsOpen() {
			end = "open"
		} else if e.EndUnknown {
			end = "unknown"
		}
		got = append(got, fmt.Sprint(e.Name, " ", e.Owner, " ", e.Closed.Token, " ", end))
	}
	if !slices.Equal(got, want) {
		r.Errorf("closed periods = %q, want %q", got, want)
	}
}

func TestClosedPeriods(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.closeLock("ann", "broken")
		passed, _ := r.closeLock("bob", "passed")
		r.closeLock("cy", "still")
		_, unused := r.closeLock("di", "unused")
		r.pass(time.Minute)
		inside := now()
		r.restart()
		r.wantClosed(inside, "broken ann 1 open", "passed bob 2 open", "still cy 3 open", "unused di 4 open")

		r.pass(time.Minute)
		operator := machine.Caller{Principal: "operator", Force: []machine.Pattern{{Prefix: true}}}
		r.apply(&machine.ForceRelease{Caller: operator, Name: "broken", By: "ed", Reason: "rerun"}, passed, unused)
		r.restart()
		r.wantClosed(inside,
			fmt.Sprint("broken ann 1 2m0s ", machine.EndForceReleased, " ed:rerun"), fmt.Sprint("passed bob 2 2m0s ", machine.EndExpired, " :"),
			"still cy 3 open", fmt.Sprint("unused di 4 2m0s ", machine.EndReleased, " :the grant was not used"))
		r.pass(time.Minute)
		r.wantClosed(now(), "still cy 3 open")
	})
}

func TestClosedPeriodsAcrossGap(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		ended, _ := r.closeLock("ann", "ended")
		r.closeLock("bob", "outlasts")
		r.pass(time.Minute)
		inside := now()
		r.apply(&machine.Declare{Name: "last event"})
		r.pass(time.Minute)
		r.kill()
		r.apply(ended)
		began, _ := r.closeLock("cy", "began")
		r.snapshot = len(r.log)
		r.start()
		r.wantClosed(inside, "began cy 3 open", "ended ann 1 unknown", "outlasts bob 2 open")

		r.pass(time.Minute)
		r.apply(began)
		r.wantClosed(now(), fmt.Sprint("began cy 3 1m0s ", machine.EndExpired, " :"), "outlasts bob 2 open")
	})
}

// TestClosedPeriodAndHoldFoundInView covers a hold whose queue position equals the ID of its delay.
func TestClosedPeriodAndHoldFoundInView(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.kill()
		c := r.request("ann", "job")
		c.AtLeast = machine.Duration(time.Hour)
		r.apply(c)
		r.snapshot = len(r.log)
		r.start()
		r.apply(&machine.ForceRelease{Caller: c.Caller, Name: "job"})
		entries := r.query(Query{Name: "job"}).Entries
		if len(entries) != 2 {
			r.Fatalf("got %d entries, want the hold and its closed period", len(entries))
		}
		for _, e := range entries {
			if e.Cause != machine.EndForceReleased {
				r.Errorf("entry = %+v, want it ended by the break", e)
			}
		}
	})
}

func TestClosedPeriodsDoNotCountTowardLimit(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		for i := range maxClosedPerPage + 1 {
			r.closeLock("ann", fmt.Sprintf("job/%04d", i))
		}
		r.pass(time.Minute)
		for _, c := range []struct {
			query   Query
			entries int
			more    bool
		}{
			{Query{Name: "job/0000", Limit: 1}, 2, false},
			{Query{Limit: 3}, 6, true},
			{Query{Since: now(), Limit: 1}, maxClosedPerPage, true},
		} {
			c.query.Until = forever
			page, err := r.Query(r.Context(), c.query)
			if err != nil || len(page.Entries) != c.entries || page.More != c.more {
				r.Errorf("%+v: got %d entries, more %t, %v; want %d, more %t", c.query, len(page.Entries), page.More, err, c.entries, c.more)
			}
		}
		if got := len(r.query(Query{Since: now(), Limit: 1}).Entries); got != maxClosedPerPage+1 {
			r.Errorf("all pages have %d closed periods, want %d", got, maxClosedPerPage+1)
		}
	})
}

// TestClosedPeriodsNeedLevel12 keeps the file free of entries that an older build does not know, as
// long as a rollback is possible.
func TestClosedPeriodsNeedLevel12(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.store.Restore(machine.NewAt(0, machine.LevelMinHolds))
		end, _ := r.closeLock("ann", "job")
		r.pass(time.Minute)
		r.wantClosed(now())
		r.apply(end)
		r.wantClosed(now())
		if r.logs.Len() > 0 {
			r.Errorf("logs = %v, want none", r.logs.All())
		}
	})
}
