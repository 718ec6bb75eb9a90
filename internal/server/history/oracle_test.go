package history

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/lease/machine"
)

const oraclePool = "pool"

var oracleLocks = []string{"a", "a/1", "b", oraclePool}

// oracle keeps the expected history. It ignores events: it compares the state of each lock before
// and after every command.
type oracle struct {
	*rig
	random  *rand.Rand
	machine *machine.Machine
	entries map[entryID]*Entry
	open    map[entryID]machine.RequestID
	lists   map[machine.RequestID][]string
	events  []machine.Event
	missing bool // a gap is possible
}

type entryID struct {
	name  string
	lease machine.LeaseID
}

// TestHistoryMatchesOracle runs random commands with crashes, a full disk, snapshots and restores.
func TestHistoryMatchesOracle(t *testing.T) {
	var exact, unknown, gaps int
	for seed := range explore.Seeds(t, 40) {
		withRig(t, func(c *Config) { c.MaxAge = 10 * time.Minute }, func(r *rig) {
			o := &oracle{
				rig: r, random: rand.New(rand.NewPCG(seed, 0)), machine: machine.New(0),
				entries: make(map[entryID]*Entry), open: make(map[entryID]machine.RequestID),
				lists: make(map[machine.RequestID][]string),
			}
			for range 40 {
				o.run(o.random.IntN(8), true)
				o.injectFault(seed%3 == 0)
			}
			r.commits.Store(math.MaxInt64)
			r.pass(3 * flushInterval)
			page := o.check()
			gaps += len(page.Gaps)
			for _, e := range page.Entries {
				if exact++; e.EndUnknown {
					exact, unknown = exact-1, unknown+1
				}
			}
		})
	}
	if !explore.Long() && (exact < 1000 || unknown < 30 || gaps < 30) {
		t.Errorf("compared only %d complete entries, %d with an unknown end and %d gaps", exact, unknown, gaps)
	}
}

// injectFault injects one fault or none. With onlyCrashes, the history must stay complete.
func (o *oracle) injectFault(onlyCrashes bool) {
	fault := o.random.IntN(14)
	switch {
	case fault == 0:
		o.kill()
		o.start()
	case fault == 1:
		o.restart()
	case onlyCrashes:
	case fault == 2:
		o.snapshot, o.missing = len(o.log), true
	case fault == 3: // the disk fills up, possibly during a reconciliation
		o.commits.Store(o.random.Int64N(5))
		o.missing = true
	case fault == 4, fault == 5:
		o.commits.Store(math.MaxInt64)
	case fault == 6: // the member falls behind, and installs a snapshot
		o.run(1+o.random.IntN(8), false)
		o.snapshot, o.missing = len(o.log), true
		o.store.Restore(o.replayed(len(o.log)))
	case fault == 7: // a restore, which ends all leases and starts another log
		o.kill()
		o.run(o.random.IntN(4), false)
		all := &machine.ExpireLeases{}
		for id := range o.open {
			all.Leases = append(all.Leases, id.lease)
		}
		slices.Sort(all.Leases)
		o.execute(all, machine.EndExpired, "")
		o.snapshot, o.missing, o.cfg.Identity = len(o.log), true, fmt.Sprint(o.random.Uint64())
		o.start()
	}
}

// run executes n random commands. The member applies them only if it is connected.
func (o *oracle) run(n int, connected bool) {
	for range n {
		o.pass(time.Duration(1 + o.random.Int64N(int64(600*time.Millisecond))))
		if b := o.execute(o.command()); connected {
			o.store.Apply(b)
		}
	}
	o.pass(time.Millisecond)
}

func (o *oracle) execute(command machine.Command, cause machine.EndCause, by string) machine.Batch {
	b := machine.Batch{Stamp: now(), Commands: []machine.Command{command}}
	o.log, o.events = append(o.log, b), append(o.events, o.machine.Apply(b).Events...)
	for _, name := range oracleLocks {
		o.observe(name, cause, by)
	}
	return b
}

// command returns a random command, and how it ends holds and waits.
func (o *oracle) command() (_ machine.Command, _ machine.EndCause, by string) {
	name := oracleLocks[o.random.IntN(len(oracleLocks))]
	var parties []machine.Party
	o.machine.EachParty(name, func(p machine.Party) bool { parties = append(parties, p); return true })
	if len(parties) < o.random.IntN(7) || len(parties) == 0 {
		c := o.request(fmt.Sprint("owner", o.random.IntN(3)), name)
		if o.random.IntN(2) == 0 {
			c.Mode = machine.Shared
		}
		if name == oraclePool && o.random.IntN(8) > 0 {
			for _, i := range o.random.Perm(3)[:1+o.random.IntN(2)] {
				c.Slots = append(c.Slots, fmt.Sprint([]string{"gpu", "GPU"}[o.random.IntN(2)], i))
			}
			c.Mode = machine.Shared
			c.Limit = uint32(len(c.Slots))
			c.Permits = 1 + o.random.Uint32N(c.Limit)
			o.lists[c.Request] = c.Slots
			return c, 0, ""
		}
		if name != "b" && o.random.IntN(4) == 0 {
			c.Names = append(c.Names, "b")
		}
		return c, 0, ""
	}
	p, operator := parties[o.random.IntN(len(parties))], machine.Caller{Principal: "operator", Force: []machine.Pattern{{Prefix: true}}}
	switch o.random.IntN(6) {
	case 0:
		return &machine.ForceRelease{Caller: operator, Name: name, By: "ann"}, machine.EndForceReleased, "ann"
	case 1:
		return &machine.RevokeLease{Caller: operator, Lease: p.Lease, By: "bob"}, machine.EndRevoked, "bob"
	case 2:
		return &machine.ExpireLeases{Leases: []machine.LeaseID{p.Lease}}, machine.EndExpired, ""
	}
	return &machine.Abandon{Caller: machine.Caller{Principal: p.Principal}, Request: p.Request}, machine.EndReleased, ""
}

// observe updates the entries of a lock from its state.
func (o *oracle) observe(name string, cause machine.EndCause, by string) {
	lock, _ := o.machine.Lock(name)
	var ended []*Entry
	for id, request := range o.open {
		if _, active := o.machine.Find("", id.lease, request); id.name != name || active {
			continue
		}
		e := o.entries[id]
		e.End, e.Cause, e.By = now(), cause, by
		e.ByPrincipal = map[machine.EndCause]string{machine.EndReleased: e.Principal, machine.EndForceReleased: "operator", machine.EndRevoked: "operator"}[cause]
		delete(o.open, id)
		if e.Token != 0 {
			ended = append(ended, e)
		}
	}
	slices.SortFunc(ended, func(a, b *Entry) int { return cmp.Compare(b.Token, a.Token) })
	entry := func(lease machine.LeaseID, request machine.RequestID, owner, principal string, mode machine.Mode) *Entry {
		id := entryID{name, lease}
		if o.entries[id] == nil {
			o.entries[id], o.open[id] = &Entry{Name: name, Holder: Holder{0, owner, principal}, Lease: lease, Mode: mode, Start: now()}, request
		}
		return o.entries[id]
	}
	var holds []*Entry
	for _, h := range lock.Holders {
		e := entry(h.Lease, h.Request, h.Owner, h.Principal, h.Mode)
		if e.Token == 0 {
			e.Token, e.Granted = h.Token, now()
			e.Slots, e.SlotNames = h.Slots, h.SlotNames
			e.listed = o.lists[h.Request]
			e.listLength = len(e.listed)
			if last := holdersOfSlots(ended, e.listed); last != nil && !slices.Contains(e.WaitedFor, last[0]) {
				e.WaitedFor = append(e.WaitedFor, last[0])
			}
		}
		holds = append(holds, e)
	}
	for _, w := range lock.Waiters {
		if e := entry(w.Lease, w.Request, w.Owner, w.Principal, w.Mode); !e.Queued {
			e.listed = o.lists[w.Request]
			holders := holdersOfSlots(holds, e.listed)
			if holders == nil {
				holders = holdersOfSlots(holds, nil)
			}
			e.Queued, e.couldDeclare, e.WaitedFor = true, true, holders[:min(len(holders), maxWaitedFor)]
		}
	}
}

// holdersOfSlots returns the holders that block a request with a slot list, or all of them if the list is nil.
func holdersOfSlots(holds []*Entry, listed []string) (holders []Holder) {
	isListed := func(slot string) bool {
		return slices.ContainsFunc(listed, func(name string) bool { return strings.EqualFold(name, slot) })
	}
	for _, e := range holds {
		if listed == nil || e.SlotNames == nil || slices.ContainsFunc(e.SlotNames, isListed) {
			holders = append(holders, e.Holder)
		}
	}
	return holders
}

// check compares the history with the oracle's entries, and returns it.
func (o *oracle) check() Page {
	page := o.query(Query{})
	if !o.missing && len(page.Gaps) > 0 || !o.Status().Recording {
		o.Fatalf("gaps %v, status %+v", page.Gaps, o.Status())
	}
	inGap := func(stamp int64) bool { return stamp < page.Since || len(overlapping(page.Gaps, stamp, stamp)) > 0 }
	listed := make(map[entryID]bool)
	for _, got := range page.Entries {
		id := entryID{got.Name, got.Lease}
		if want := o.entries[id]; want == nil || listed[id] || !matches(*got, *want, inGap) {
			o.Fatalf("got\n%+v, want\n%+v; duplicate %v, gaps %v", got, want, listed[id], page.Gaps)
		}
		listed[id] = true
	}
	for id, want := range o.entries {
		if !listed[id] && (want.IsOpen() || len(overlapping(page.Gaps, want.End, want.Start)) == 0 && want.End > page.Since) {
			o.Fatalf("%+v is missing, and no gap contains it; since %d, gaps %v", *want, page.Since, page.Gaps)
		}
	}
	o.checkQueries(page)
	o.checkEvents()
	return page
}

// matches compares two entries, except for the fields that a gap hides.
func matches(got, want Entry, inGap func(stamp int64) bool) bool {
	if got.EndUnknown {
		if !inGap(got.End) || !inGap(want.End) || want.IsOpen() || got.End > want.End {
			return false
		}
		want.End, want.EndUnknown, want.Cause, want.By, want.ByPrincipal = got.End, true, 0, "", ""
		if got.Token == 0 && inGap(want.Granted) {
			want.Token, want.Granted = 0, 0
			want.Slots, want.SlotNames = nil, nil
		}
	}
	if got.order&foundInView != 0 && !got.Queued {
		want.Queued, want.couldDeclare, want.Start = false, false, want.Granted
	}
	if got.order&foundInView != 0 || inGap(want.Granted) || got.EndUnknown {
		if slices.ContainsFunc(got.WaitedFor, func(h Holder) bool { return !slices.Contains(want.WaitedFor, h) }) {
			return false
		}
		want.WaitedFor = got.WaitedFor
		want.listLength = got.listLength
		if got.listed == nil {
			want.listed = nil
		}
	}
	if len(got.WaitedFor)+len(want.WaitedFor) == 0 {
		want.WaitedFor = nil
	}
	want.order = got.order
	return reflect.DeepEqual(got, want)
}

// checkQueries compares random queries with a filter on the whole history.
func (o *oracle) checkQueries(all Page) {
	if !slices.IsSortedFunc(all.Entries, func(a, b *Entry) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Start, b.Start)) }) {
		o.Fatal("the entries are not sorted")
	}
	for range 30 {
		at := func() int64 { return max(o.log[o.random.IntN(len(o.log))].Stamp+o.random.Int64N(3)-1, all.Since) }
		q := Query{Since: at(), Until: at(), Limit: 1 + o.random.IntN(9), Instant: o.random.IntN(2) == 0}
		if q.Until = max(q.Since, q.Until); q.Instant {
			q.Until = q.Since
		}
		if name := oracleLocks[o.random.IntN(len(oracleLocks))]; o.random.IntN(2) == 0 {
			q.Name = name
		} else {
			q.Prefix = name[:o.random.IntN(len(name)+1)]
		}
		var want []*Entry
		for _, e := range all.Entries {
			selected := e.Name == q.Name || q.Name == "" && len(e.Name) >= len(q.Prefix) && e.Name[:len(q.Prefix)] == q.Prefix
			if selected && e.Start <= q.Until && (e.IsOpen() || e.End > q.Since || e.End == q.Since && !q.Instant) {
				want = append(want, e)
			}
		}
		if got := o.query(q).Entries; !reflect.DeepEqual(got, want) {
			o.Fatalf("%+v returned %d entries, want %d", q, len(got), len(want))
		}
	}
}

// checkEvents requires the events to be either complete or refused.
func (o *oracle) checkEvents() {
	got, oldest := o.rig.events(1)
	if oldest != 0 && !o.missing {
		o.Fatalf("events start at %d", oldest)
	}
	if oldest != 0 {
		got, _ = o.rig.events(oldest)
	}
	var want []machine.Event
	for _, e := range o.events {
		if e.Revision >= oldest && len(e.Locks) > 0 {
			e.Own, e.Waited, e.Elsewhere, e.Request, e.TTL = false, false, false, 0, 0 // watches do not report these
			e.Unused, e.Since = false, 0
			hasNames := e.Kind == machine.EventGranted && e.Options.SlotNamesOf(0) != nil
			if hasNames {
				e.Options = &machine.Options{SlotNames: e.Options.SlotNames}
			} else {
				e.Options = nil
			}
			want = append(want, e)
		}
	}
	if !reflect.DeepEqual(got, want) {
		o.Fatalf("from revision %d, got %d events, want %d", oldest, len(got), len(want))
	}
}
