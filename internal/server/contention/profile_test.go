package contention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/server/history"
	"github.com/distlock/distlock/lease/machine"
)

func rowNames(p *Profile) string {
	var names []string
	for _, row := range p.Rows {
		if row.IsPrefix {
			row.Name += "*"
		}
		names = append(names, row.Name)
	}
	return strings.Join(names, " ")
}

func numbered(format string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}

func TestRowsSumByTheNextPart(t *testing.T) {
	for _, c := range []struct {
		prefix string
		locks  []string
		want   string
		count  int
	}{
		{"", []string{"order:1", "order:2", "orders", "orders/1"}, "order:* orders orders/*", 3},
		{"", []string{"/app/a/1", "/app/b", "x::y"}, "/app/* x:*", 2},
		{"orders", []string{"orders", "orders/1", "orders/eu/1"}, "orders orders/1 orders/eu/*", 3},
		{"a/", []string{"a/", "a/1"}, "a/ a/1", 2},
		{"", numbered("job-%d", 10), "job-0 job-1 job-2", 10},
		{"", numbered("order-%d", 11), "order-*", 1},
		{"", append(numbered("order.%d", 11), "nightly-backup", "zoo"), "order.* nightly-backup zoo", 3},
		{"", numbered("team-%d/lock", 11), "team-0/* team-1/* team-10/*", 11},
		{"stock/", numbered("stock/sku-%d", 11), "stock/sku-0 stock/sku-1 stock/sku-10", 11},
		{"stock/", append(numbered("stock/sku-%d", 11), "stock/all"), "stock/sku-* stock/all", 2},
	} {
		table := newTable(c.prefix, 3)
		for i, name := range slices.Sorted(slices.Values(c.locks)) {
			table.moveTo(name)
			table.addHold(uint64(i + 1))
		}
		if p := table.finish(); rowNames(p) != c.want || p.RowCount != c.count {
			t.Errorf("rows of %q under %q = %s of %d, want %s of %d", c.locks, c.prefix, rowNames(p), p.RowCount, c.want, c.count)
		}
	}
}

func TestFamilySumsItsLocks(t *testing.T) {
	withRig(t, func(r *rig) {
		for _, name := range append(numbered("order-%d", 11), "order-", "order-eu/1") {
			r.acquire("web:1", name)
			r.acquire("mailer", name)
		}
		time.Sleep(time.Second)
		p := r.profile(everything())
		if rowNames(p) != "order-*" || p.Rows[0].Sums != p.Total.Sums || p.Rows[0].Holders[0] != (Share{"web", 13}) {
			r.Errorf("rows = %+v, want one with 13 s behind web", p.Rows)
		}
	})
}

func TestRequestCountsOnTheLockThatBlockedIt(t *testing.T) {
	withRig(t, func(r *rig) {
		r.request(machine.Shared, "reader", "b")
		release := r.acquire("writer", "c")
		r.request(machine.Shared, "report", "a", "b", "c")
		time.Sleep(4 * time.Second)
		release()
		total := r.profile(everything()).Total
		if got := fmt.Sprint(total.Waited, total.Waits, total.Holds, total.Holders, total.Locks); got != "4 1 3 [{writer 4}] [{c 4}]" {
			r.Errorf("total = %s, want one wait of 4 s behind the writer of c, and three holds", got)
		}
	})
}

func TestUnreadableLocksAreLeftOut(t *testing.T) {
	withRig(t, func(r *rig) {
		for _, name := range []string{"a/1", "a/2", "b", "c", "d"} {
			r.acquire("holder of "+name, name)
			r.acquire("waiter", name)
		}
		time.Sleep(time.Second)
		request := everything()
		request.NextReadable = func(from string) (string, bool) {
			for _, name := range []string{"a/2", "c"} {
				if name >= from {
					return name, true
				}
			}
			return "", false
		}
		p := r.profile(request)
		if got := fmt.Sprint(rowNames(p), p.Total.Holders, p.Total.Holds); got != "a/* c[{holder of a/2 1} {holder of c 1}] 2" {
			r.Errorf("profile = %s, want only a/2 and c", got)
		}
	})
}

func TestTimeWithoutListedHolder(t *testing.T) {
	const second = int64(time.Second)
	s := newSweep(history.Coverage{Until: 60 * second, Counted: []history.Period{{From: 8 * second, To: 9 * second, Holds: 5}}}, new(requests))
	s.start("lock")
	s.add(&history.Span{Owner: "cron", Closed: true, End: 3 * second})
	s.add(&history.Span{Queued: true, End: 10 * second})
	s.add(&history.Span{Counted: 700, Start: 4 * second, End: 6 * second})
	got := s.finish().result()
	if got.NoHolder != 7 || got.UnknownHolder != 3 || got.Holds != 700 || got.CountedHolds != 700 || len(got.Holders) != 0 {
		t.Errorf("row = %+v, want 7 s without a holder, 3 s behind unknown ones, and 700 counted holds", got)
	}
}

func TestManyOwnersDoNotHideTheLargest(t *testing.T) {
	var row tally
	row.reset("lock", false)
	for _, owner := range numbered("request-%d", 3*maxOwners) {
		row.charge(owner, 1)
		row.charge("frequent", 0.25)
	}
	if got, want := row.result().Holders[0], (Share{"frequent", 0.75 * maxOwners}); got != want || len(row.owners) > maxOwners {
		t.Errorf("first of %d owners = %v, want %v", len(row.owners), got, want)
	}
}

func TestWithoutProcessID(t *testing.T) {
	for owner, want := range map[string]string{"web-3:4711": "web-3", "web-3": "web-3", "web:": "web:", ":1": ":1", "a:1:2": "a:1", "a:b1": "a:b1"} {
		if got := withoutProcessID(owner); got != want {
			t.Errorf("withoutProcessID(%q) = %q, want %q", owner, got, want)
		}
	}
}
