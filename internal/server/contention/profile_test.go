package contention

import (
	"fmt"
	"math"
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
	s := newSweep(history.Coverage{Until: 60 * second, Contended: []history.Period{{From: 8 * second, To: 9 * second, Holds: 5}}}, new(requests))
	s.start("lock")
	s.add(&history.Span{Owner: "cron", Closed: true, End: 3 * second})
	s.add(&history.Span{Queued: true, End: 10 * second, CountsUntil: math.MaxInt64})
	s.add(&history.Span{Counted: 700, Contended: true, Start: 4 * second, End: 6 * second})
	got := s.finish().result()
	if got.NoHolder != 7 || got.UnknownHolder != 3 || got.Holds != 700 || got.CountedHolds != 700 || len(got.Holders) != 0 {
		t.Errorf("row = %+v, want 7 s without a holder, 3 s behind unknown ones, and 700 counted holds", got)
	}
}

func TestUncontendedCountsExplainNoWaiting(t *testing.T) {
	s := newSweep(history.Coverage{Until: 10e9, Counted: []history.Period{{To: 10e9, Holds: 5}}}, new(requests))
	s.start("lock")
	s.add(&history.Span{Counted: 700, End: 6e9})
	s.add(&history.Span{Queued: true, Start: 1e9, End: 3e9, CountsUntil: math.MaxInt64})
	if got := s.finish().result(); got.NoHolder != 2 || got.TooLow || got.Worst != (Moment{"lock", 1e9, 3e9, 0, 2}) {
		t.Errorf("row = %+v, want exactly 2 s without a holder, as the worst moment", got)
	}
}

func TestHoldersShareTheBlameBelowAQuarter(t *testing.T) {
	withRig(t, func(r *rig) {
		block := func(owner string, seconds time.Duration) Moment {
			since, release, giveUp := now(), r.acquire(owner, "ledger"), r.acquire("web", "ledger")
			token := r.firstToken("ledger")
			time.Sleep(seconds * time.Second)
			giveUp()
			release()
			return Moment{"ledger", since, now(), token, float64(seconds)}
		}
		for range 4 {
			block("checkout", 1)
		}
		longest := block("9f3a", 3)
		for _, task := range numbered("c0ffee%d", 5) {
			block(task, 2)
		}
		if row := r.profile(everything()).Rows[0]; row.SharedBy != 7 || row.Worst != longest {
			r.Errorf("shared by %d with the worst hold %+v, want 7 and %+v", row.SharedBy, row.Worst, longest)
		}
		block("checkout", 1)
		if row := r.profile(everything()).Rows[0]; row.SharedBy != 0 || row.Worst.waited != 1 {
			r.Errorf("shared by %d with the worst hold %+v, want a hold of checkout, which has 5 s of 18", row.SharedBy, row.Worst)
		}
	})
}

func TestWorstMomentShowsTheBlamedWorkload(t *testing.T) {
	withRig(t, func(r *rig) {
		// block makes a request wait for some seconds in the middle of a hold.
		block := func(owner, lock string, seconds time.Duration) Moment {
			since, release := now(), r.acquire(owner, lock)
			token := r.firstToken(lock)
			time.Sleep(time.Second)
			giveUp := r.acquire("web", lock)
			time.Sleep(seconds * time.Second)
			giveUp()
			until := now()
			time.Sleep(time.Second)
			release()
			return Moment{lock, since, until, token, float64(seconds)}
		}
		block("audit-x2k9p:1", "ledger/1", 2)
		want := block("audit-bm9bc:1", "ledger/2", 3)
		block("audit-wvnnl:1", "ledger/2", 2)
		block("db-0:1", "ledger/3", 5)
		row := r.profile(everything()).Rows[0]
		if got := fmt.Sprint(row.Holders[0], row.Workloads); got != "{db-0 5} [{audit-* 7} {db-0 5}]" || row.Worst != want {
			r.Errorf("shares = %s and worst = %+v, want db-0 as the first holder, audit-* as the first workload, and %+v", got, row.Worst, want)
		}
	})
}

func TestFloodMakesFiguresTooLowOnlyIfItWaits(t *testing.T) {
	withRig(t, func(r *rig) {
		for _, flood := range []struct {
			locks, waiters, rounds int
			wantOwn, wantOthers    bool // whether the flood's figures are too low, and those of another prefix
		}{
			{locks: 1, rounds: 21_000},
			{locks: 1, waiters: 1, rounds: 10_500, wantOwn: true},
			{locks: 2000, waiters: 1, rounds: 2000, wantOwn: true, wantOthers: true}, // some are counted without their names
		} {
			request := everything()
			request.Since = now()
			for i := range flood.rounds {
				r.block(fmt.Sprint("busy/", i%flood.locks), flood.waiters, 0)
			}
			for range 3 {
				r.block("orders/1", 1, 125*time.Millisecond)
			}
			p := r.profile(request)
			if orders := p.Rows[0]; orders.TooLow || orders.Waited != 0.375 || orders.Holders[0] != (Share{"slow", 0.375}) {
				r.Errorf("beside %+v, first row = %+v, want exactly 0.375 s behind slow", flood, orders)
			}
			if p.Rows[1].TooLow != flood.wantOwn || p.Total.TooLow != flood.wantOwn {
				r.Errorf("beside %+v, too low = %v in its row and %v in the total", flood, p.Rows[1].TooLow, p.Total.TooLow)
			}
			request.Prefix = "orders/"
			if got := r.profile(request).Total.TooLow; got != flood.wantOthers {
				r.Errorf("beside %+v, too low = %v under orders/", flood, got)
			}
		}
	})
}

// block holds a lock for some time while requests wait, and then lets each of them hold it.
func (r *rig) block(name string, waiters int, held time.Duration) {
	ends := []func(){r.acquire("slow", name)}
	for range waiters {
		ends = append(ends, r.acquire("web", name))
	}
	time.Sleep(held)
	for _, end := range ends {
		end()
	}
}

func TestFuturePeriodIsEmpty(t *testing.T) {
	withRig(t, func(r *rig) {
		r.acquire("holder", "ledger")
		r.acquire("waiter", "ledger")
		request := everything()
		request.Since = now() + int64(time.Hour)
		if p := r.profile(request); len(p.Rows) > 0 || p.Total.Sums != (Sums{}) {
			r.Errorf("rows = %+v and total = %+v, want nothing", p.Rows, p.Total)
		}
	})
}
