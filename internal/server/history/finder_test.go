package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLastEntryOfEachLock(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.run("jobs/old", "fail")
		r.pass(time.Minute)
		r.run("jobs/Übung", "fail")
		r.run("jobs/Übung", "ok")
		r.run("jobs/busy", "ok")
		r.run("jobs/busy", "hold")
		r.apply(r.acquire("first", "jobs/busy", "wanted"))
		r.acquire("second", "jobs/busy", "wanted")
		r.checkFiltered("all", Query{Filter: Locks, Limit: 1}, "jobs/busy=hold jobs/old=fail jobs/Übung=ok wanted=second")
		r.checkFiltered("a second", Query{Filter: Locks, Contains: "S/", Since: now() - int64(time.Second)}, "jobs/busy=hold jobs/Übung=ok")
		r.checkFiltered("no filter", Query{Contains: "üB"}, "jobs/Übung=fail jobs/Übung=ok")
		r.checkFiltered("failed", Query{Filter: Failed, Contains: "OLD"}, "jobs/old=fail")
		r.checkFiltered("failed, other text", Query{Filter: Failed, Contains: "new"}, "")
		r.checkFiltered("latest, other text", Query{Filter: Latest, Name: "jobs/old", Contains: "new"}, "")
	})
}

// TestFinderMatchesPlainQuery uses several segments, and a lock with more entries than a batch.
func TestFinderMatchesPlainQuery(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxAge = time.Hour }, func(r *rig) {
		random, began := rand.New(rand.NewPCG(1, 1)), now()
		r.churn(2*minBatch, 5*time.Second, func(i int) string {
			if i%4 > 0 {
				return "b/1-hot"
			}
			return fmt.Sprintf("%c/%d", 'a'+random.IntN(3), random.IntN(300))
		})
		r.closeLock("closer", "b/12")
		onlyB := func(from string) (string, bool) { return max(from, "b/"), from < "b0" }
		for i, q := range []Query{{}, {Prefix: "c/", Limit: 7}, {Name: "b/12", Limit: 1}, {NextReadable: onlyB}, {Since: (began + now()) / 2, Limit: 50}} {
			all := r.query(q).Entries
			for _, q.Contains = range []string{"1", "2", "none"} {
				var matching, last []*Entry
				for _, e := range all {
					if !strings.Contains(e.Name, q.Contains) {
						continue
					}
					matching = append(matching, e)
					if e.Closed == nil {
						last = append(slices.DeleteFunc(last, func(other *Entry) bool { return other.Name == e.Name }), e)
					}
				}
				for filter, want := range map[Filter][]*Entry{0: matching, Locks: last} {
					q.Filter = filter
					if got := r.query(q).Entries; !reflect.DeepEqual(got, want) {
						r.Errorf("query %d for %q with filter %d: its %d entries differ from the %d expected", i, q.Contains, filter, len(got), len(want))
					}
				}
			}
		}
	})
}

func TestFinderUsesShortTransactions(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const locks = minBatch * 3 / 2
		r.churn(locks, time.Second, numbered)
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		examined := make(chan string, locks)
		_, err := r.Query(ctx, Query{Contains: "none", Until: forever, Limit: 1, NextReadable: func(from string) (string, bool) {
			cancel()
			examined <- from
			return from, true
		}})
		r.pass(time.Second)
		if !errors.Is(err, context.Canceled) || len(examined) == locks {
			r.Errorf("canceled search = %v after %d of %d locks, want it to stop after one batch", err, len(examined), locks)
		}
	})
}

// TestSlowPagesGiveTheSameEntries ends every page early: within a busy lock, a queue, hidden locks and the failures.
func TestSlowPagesGiveTheSameEntries(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxAge = time.Hour }, func(r *rig) {
		random, began := rand.New(rand.NewPCG(1, 1)), now()
		r.churn(1500, time.Minute, func(i int) string {
			if i%2 > 0 {
				return "b/1-hot"
			}
			return fmt.Sprintf("%c/%d", 'a'+random.IntN(3), random.IntN(100))
		})
		for i := range 50 {
			r.run(fmt.Sprint("b/failed/", i), "fail")
		}
		r.enqueue("b/1-hot", 50)
		r.closeLock("closer", "b/12")
		middle := (began + now()) / 2
		onlyB := func(from string) (string, bool) { return max(from, "b/"), from < "b0" }
		for i, q := range []Query{{}, {Prefix: "b/", Limit: 7}, {Name: "b/1-hot"}, {NextReadable: onlyB}, {Since: middle, Until: middle}} {
			for _, q.Filter = range []Filter{0, Locks, Failed} {
				for _, q.Contains = range []string{"", "1", "none"} {
					want := r.query(q).Entries
					got, pages := r.querySlowly(q)
					if !reflect.DeepEqual(got.Entries, want) {
						r.Errorf("query %d for %q with filter %d: its %d entries differ from the %d expected", i, q.Contains, q.Filter, len(got.Entries), len(want))
					}
					if i == 0 && pages == 1 {
						r.Errorf("the search for %q with filter %d took one page, want it to end early", q.Contains, q.Filter)
					}
				}
			}
		}
	})
}

func TestSlowPageNamesOnlyReadableLocks(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(500, time.Second, func(i int) string { return fmt.Sprintf("%03d/%s", i, []string{"hidden", "hidden", "open"}[i%3]) })
		r.query(Query{Name: "none"})
		ctx, cancel := context.WithTimeout(r.Context(), time.Nanosecond)
		defer cancel()
		q := Query{Contains: "none", Until: forever, Limit: 1, NextReadable: func(from string) (string, bool) { return from[:4] + "open", true }}
		for pages := 0; ; pages++ {
			page, err := r.Query(ctx, q)
			if err != nil || !page.More {
				if err != nil || pages == 0 {
					r.Errorf("search = %v after %d early pages, want several", err, pages)
				}
				return
			}
			token := page.Token(0)
			if !strings.HasSuffix(page.SearchedTo, "open") || strings.Contains(string(token), "hidden") {
				r.Fatalf("page ended at %q with token %q, want a readable lock", page.SearchedTo, token)
			}
			q.Continue(token)
		}
	})
}

func TestSearchDoesNotRepeatAnOpenEntry(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.enqueue("a", 3)
		if got := len(r.query(Query{Contains: "a", Limit: 1}).Entries); got != 3 {
			r.Errorf("pages of one entry have %d entries together, want 3", got)
		}
	})
}
