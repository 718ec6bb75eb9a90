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
