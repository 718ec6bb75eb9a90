package contention

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/server/history"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/lease/machine"
)

// All events of the random workload happen at multiples of tick.
const tick = int64(250 * time.Millisecond)

var randomLocks = []string{"a", "a/1", "a/2", "a/b/1", "c:1", "c:2"}

// naiveRows has the row of each lock, by prefix.
var naiveRows = map[string]map[string]string{
	"":   {"a": "a", "a/1": "a/", "a/2": "a/", "a/b/1": "a/", "c:1": "c:", "c:2": "c:"},
	"a/": {"a/1": "a/1", "a/2": "a/2", "a/b/1": "a/b/"},
}

func TestProfileMatchesNaiveComputation(t *testing.T) {
	reached := make(map[string]int)
	for seed := range explore.Seeds(t, 30) {
		withRig(t, func(r *rig) {
			random, began := rand.New(rand.NewPCG(seed, 0)), now()
			r.playRandomly(random)
			for _, prefix := range []string{"", "a/", ""} {
				request := everything()
				request.Prefix, request.Since = prefix, began+random.Int64N(Steps)*tick
				request.Until = request.Since + (1+random.Int64N(2))*Steps*tick
				page, err := r.history.Query(r.Context(), history.Query{Prefix: prefix, Until: math.MaxInt64, Limit: 1000})
				if err != nil || page.More {
					r.Fatalf("history = %v with more pages %v, want a single page", err, page.More)
				}
				n := naive{Query: request.Query, page: page, rows: make(map[string]*naiveRow), reached: reached}
				n.compute()
				n.compare(r.T, r.profile(request))
			}
		})
	}
	for _, situation := range []string{"several locks", "several holders", "no holder", "unknown holder", "older", "open", "gave up"} {
		if !explore.Long() && reached[situation] < 10 {
			t.Errorf("reached %q only %d times", situation, reached[situation])
		}
	}
}

func TestPoolProfileMatchesNaiveComputation(t *testing.T) {
	reached := make(map[string]int)
	for seed := range explore.Seeds(t, 30) {
		withRig(t, func(r *rig) {
			random := rand.New(rand.NewPCG(seed, 0))
			began := now()
			lists := r.playPoolsRandomly(random)
			page, err := r.history.Query(r.Context(), history.Query{Until: math.MaxInt64, Limit: 1000})
			if err != nil || page.More {
				r.Fatalf("history = %v with more pages %v, want a single page", err, page.More)
			}
			request := everything()
			request.Since = began + random.Int64N(Steps)*tick
			request.Until = request.Since + 2*Steps*tick
			n := naive{Query: request.Query, page: page, lists: lists, rows: make(map[string]*naiveRow), reached: reached}
			n.compute()
			n.compare(r.T, r.profile(request))
		})
	}
	for _, situation := range []string{"other slots held", "closed", "slots free", "several holders", "open"} {
		if !explore.Long() && reached[situation] < 10 {
			t.Errorf("reached %q only %d times", situation, reached[situation])
		}
	}
}

// playPoolsRandomly returns the slot list of each owner that has one.
func (r *rig) playPoolsRandomly(random *rand.Rand) map[string][]string {
	var ends []func()
	lists := make(map[string][]string)
	for end := now() + 3*Steps*tick; now() < end; time.Sleep(time.Duration(random.Int64N(3) / 2 * tick)) {
		name := []string{"c:1", "c:2"}[random.IntN(2)]
		owner := fmt.Sprintf("host%d:%d", random.IntN(5), r.lastRequest)
		var slots []string
		for _, i := range random.Perm(6)[:1+random.IntN(3)] {
			slots = append(slots, fmt.Sprint([]string{"gpu", "GPU"}[random.IntN(2)], i))
		}
		switch kind := random.IntN(30); {
		case len(ends) > random.IntN(40):
			i := random.IntN(len(ends))
			ends[i]()
			ends = slices.Delete(ends, i, i+1)
		case kind == 0:
			ends = append(ends, r.acquire(owner, name))
		case kind == 1:
			ends = append(ends, r.closeSlot(name, ""))
		case kind < 5:
			ends = append(ends, r.closeSlot(name, slots[0]))
		default:
			lists[owner] = slots
			ends = append(ends, r.requestSlots(owner, name, 1+random.IntN(len(slots)), slots...))
		}
	}
	return lists
}

func (r *rig) playRandomly(random *rand.Rand) {
	var ends []func()
	r.acquire("first", "a")() // the history moves its start instead of reporting a gap before its first event
	for end := now() + 3*Steps*tick; now() < end; time.Sleep(time.Duration(random.Int64N(3) * tick)) {
		switch {
		case r.inGap && random.IntN(10) == 0:
			r.endGap()
		case random.IntN(50) == 0:
			r.inGap = true
		case len(ends) > random.IntN(40):
			i := random.IntN(len(ends))
			ends[i]()
			ends = slices.Delete(ends, i, i+1)
		default:
			var names []string
			for _, i := range random.Perm(len(randomLocks))[:max(1, random.IntN(6)-2)] {
				names = append(names, randomLocks[i])
			}
			slices.Sort(names)
			mode := []machine.Mode{machine.Exclusive, machine.Shared}[random.IntN(2)]
			ends = append(ends, r.request(mode, fmt.Sprintf("host%d:%d", random.IntN(5), random.IntN(999)), names...))
		}
	}
	r.endGap()
}

// naive computes a profile by looking at every tick of every wait.
type naive struct {
	Query
	page    history.Page
	lists   map[string][]string // the slots that a request lists, by its owner
	rows    map[string]*naiveRow
	reached map[string]int
}

type naiveRow struct {
	Sums
	holders, locks map[string]float64
	holds          map[machine.LeaseID]bool
}

func (n *naive) rowsOf(e *history.Entry) (rows []*naiveRow) {
	for _, name := range []string{naiveRows[n.Prefix][e.Name], "total"} {
		if n.rows[name] == nil {
			n.rows[name] = &naiveRow{holders: map[string]float64{}, locks: map[string]float64{}, holds: map[machine.LeaseID]bool{}}
		}
		rows = append(rows, n.rows[name])
	}
	return rows
}

func endOf(e *history.Entry) int64   { return cmp.Or(e.End, math.MaxInt64) }
func waitEnd(e *history.Entry) int64 { return cmp.Or(e.Granted, endOf(e)) }

func (n *naive) compute() {
	waits := make(map[machine.LeaseID][]*history.Entry) // each request has its own lease
	for _, e := range n.page.Entries {
		if e.Queued && e.Start <= n.Until {
			waits[e.Lease] = append(waits[e.Lease], e)
		}
		if e.Token != 0 && e.Granted <= n.Until && endOf(e) >= n.Since {
			for _, row := range n.rowsOf(e) {
				row.holds[e.Lease] = true
			}
		}
	}
	for _, entries := range waits {
		e := slices.MaxFunc(entries, func(a, b *history.Entry) int { return n.blockedTicks(a) - n.blockedTicks(b) })
		if e.Start < n.Since && waitEnd(e) <= n.Since {
			continue
		}
		n.reached["several locks"] += len(entries) - 1
		for _, row := range n.rowsOf(e) {
			n.addWait(row, e)
		}
	}
}

func (n *naive) holdersAt(name string, at int64) (holders []*history.Entry) {
	for _, e := range n.page.Entries {
		if e.Name == name && e.Token != 0 && e.Granted <= at && at < endOf(e) {
			holders = append(holders, e)
		}
	}
	return holders
}

func (n *naive) blockedTicks(e *history.Entry) (ticks int) {
	for at := max(e.Start, n.Since); at < min(waitEnd(e), n.Until); at += tick {
		if holders := n.holdersAt(e.Name, at); len(holders) > 0 {
			ticks++
			if e.Mode == machine.Shared && holders[0].Mode == machine.Exclusive {
				ticks++
			}
		}
	}
	return ticks
}

func (n *naive) addWait(row *naiveRow, e *history.Entry) {
	if e.Start < n.Since {
		n.reached["older"]++
	}
	switch {
	case waitEnd(e) > n.Until:
		row.StillWaiting++
		n.reached["open"]++
	case e.Token == 0 && e.Cause != 0:
		row.GaveUp++
		n.reached["gave up"]++
	}
	row.Waits++
	for at := max(e.Start, n.Since); at < min(waitEnd(e), n.Until); at += tick {
		n.addTick(row, e, at)
	}
}

// blamedAt returns the holders that an instant of a wait is charged to.
func (n *naive) blamedAt(wait *history.Entry, at int64) []*history.Entry {
	all := n.holdersAt(wait.Name, at)
	list := n.lists[wait.Owner]
	if list == nil || len(all) == 0 {
		return all
	}
	isListed := func(slot string) bool {
		return slices.ContainsFunc(list, func(name string) bool { return strings.EqualFold(name, slot) })
	}
	own := slices.DeleteFunc(slices.Clone(all), func(h *history.Entry) bool {
		return h.Mode == machine.Shared && !slices.ContainsFunc(h.SlotNames, isListed)
	})
	isClosed := slices.ContainsFunc(n.page.Entries, func(e *history.Entry) bool {
		isCurrent := e.Closed != nil && e.Name == wait.Name && e.Start <= at && at < endOf(e)
		return isCurrent && (e.Closed.Closure.Slot == nil || isListed(e.Closed.Closure.Slot.Name))
	})
	switch {
	case len(own) > 0:
		n.reached["other slots held"] += len(all) - len(own)
		return own
	case isClosed:
		n.reached["closed"]++
		return nil
	}
	n.reached["slots free"]++
	return all
}

func (n *naive) addTick(row *naiveRow, wait *history.Entry, at int64) {
	seconds := time.Duration(tick).Seconds()
	row.Waited += seconds
	row.locks[wait.Name] += seconds
	row.ByStep[(at-n.Since)*Steps/(n.Until-n.Since)] += seconds
	holders := n.blamedAt(wait, at)
	for _, h := range holders {
		host, _, _ := strings.Cut(h.Owner, ":")
		row.holders[host] += seconds / float64(len(holders))
	}
	switch {
	case len(holders) > 0:
		n.reached["several holders"] += len(holders) - 1
	case slices.ContainsFunc(n.page.Gaps, func(p history.Period) bool { return p.From <= at && at < p.To }):
		row.UnknownHolder += seconds
		n.reached["unknown holder"]++
	default:
		row.NoHolder += seconds
		n.reached["no holder"]++
	}
}

func (n *naive) compare(t *testing.T, got *Profile) {
	if len(got.Rows) != len(n.rows)-1 || got.RowCount != len(got.Rows) {
		t.Fatalf("got %d of %d rows, want %d", len(got.Rows), got.RowCount, len(n.rows)-1)
	}
	if !slices.IsSortedFunc(got.Rows, func(a, b Row) int { return cmp.Compare(b.Waited, a.Waited) }) {
		t.Errorf("rows = %+v, want the most waiting first", got.Rows)
	}
	got.Total.Name = "total"
	for _, row := range append(got.Rows, got.Total) {
		want := n.rows[row.Name]
		want.Holds = uint64(len(want.holds))
		if row.Sums != want.Sums { // sums of quarters are exact
			t.Fatalf("row %s:\ngot  %+v\nwant %+v", row.Name, row.Sums, want.Sums)
		}
		compareShares(t, row.Holders, want.holders)
		compareShares(t, row.Locks, want.locks)
	}
}

func compareShares(t *testing.T, got []Share, all map[string]float64) {
	largest := slices.Sorted(maps.Values(all))
	slices.Reverse(largest)
	matches := func(s Share, want float64) bool { return math.Abs(s.Waited-want)+math.Abs(s.Waited-all[s.Name]) < 1e-6 }
	if !slices.EqualFunc(got, largest[:min(len(largest), maxShares)], matches) {
		t.Fatalf("shares = %v, want the largest of %v", got, all)
	}
}
