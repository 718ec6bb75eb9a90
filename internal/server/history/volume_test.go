//go:build full

package history

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// Waits that begin before a flood and end during it must not stay open.
func TestContendedFloodIsFullyAccountedFor(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const holds = 30_000
		var queue []*machine.Abandon
		for i := range holds {
			if queue = append(queue, r.acquire("worker", "a")); len(queue) > 20 {
				r.apply(queue[0])
				queue = queue[1:]
			}
			if i%100 == 0 {
				r.pass(10 * time.Millisecond)
			}
		}
		for _, release := range queue {
			r.apply(release)
		}
		r.kill()
		r.start()
		page, total := r.query(Query{Name: "a"}), uint64(0)
		for _, e := range page.Entries {
			if total += max(e.Counted, 1); e.Cause != machine.EndReleased {
				r.Fatalf("%+v", e)
			}
		}
		if total != holds || len(page.Entries) > holds-1000 || len(page.Gaps) != 0 {
			r.Errorf("%d entries for %d holds, gaps %v", len(page.Entries), total, page.Gaps)
		}
	})
}

func TestManyConcurrentShortHoldsAreCounted(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		r.churn(int(burst/perHold)+1000, 0, numbered)
		var held []machine.Command
		for range 10 {
			commands := held
			held = nil
			for i := range 2 * maxListed {
				c := r.request("worker", fmt.Sprint("flood/", i))
				commands, held = append(commands, c), append(held, &machine.Abandon{Caller: c.Caller, Request: c.Request})
			}
			r.apply(commands...)
			r.pass(300 * time.Millisecond)
		}
		if page := r.query(Query{Prefix: "flood/"}); len(page.Entries) > 12*maxListed || len(page.Gaps) != 0 {
			r.Errorf("%d entries, gaps %v", len(page.Entries), page.Gaps)
		}
	})
}

func TestShortHoldsAreCountedAtHighRates(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		const burstHolds, flood = int(burst / perHold), 9000
		r.churn(burstHolds, 0, numbered)
		if page := r.query(Query{}); len(page.Entries) != burstHolds {
			r.Fatalf("a burst has %d entries", len(page.Entries))
		}
		r.churn(flood, 10*time.Millisecond, func(int) string { return "hot" })
		long := r.acquire("long", "hot")
		waiter := r.acquire("gives up", "hot")
		r.apply(waiter)
		r.apply(r.acquire("quiet", "quiet"))
		r.churn(flood, 10*time.Millisecond, func(i int) string { return fmt.Sprint("unique/", i) })
		for range 3 {
			r.acquire("lost", "lost")
			r.apply(&machine.ForceRelease{Caller: machine.Caller{Force: []machine.Pattern{{Prefix: true}}}, Name: "lost"})
		}
		r.pass(ShortHold)
		r.apply(long)

		count := func(q Query) (listed, counted int) {
			for _, e := range r.query(q).Entries {
				if counted += int(e.Counted); e.Counted == 0 {
					listed++
				}
			}
			return listed, counted
		}
		if listed, counted := count(Query{Name: "hot"}); listed+counted != flood+2 || listed > 300 {
			r.Errorf("the hot lock has %d listed and %d counted", listed, counted)
		}
		if hot := r.query(Query{Name: "hot"}).Entries; hot[len(hot)-2].Owner != "long" || hot[len(hot)-1].Owner != "gives up" {
			r.Errorf("the last entries are %+v and %+v", hot[len(hot)-2], hot[len(hot)-1])
		}
		if len(r.tokens("quiet")) != 1 || len(r.tokens("lost")) != 3 {
			r.Errorf("quiet has %d, lost has %d", r.tokens("quiet"), r.tokens("lost"))
		}
		page := r.query(Query{Prefix: "unique/"})
		if len(page.Gaps) != 0 || len(page.Counted) != 1 || int(page.Counted[0].Holds)+len(page.Entries) != flood || len(page.Entries) > 2*maxCountedLocks {
			r.Errorf("%d entries, counted %v, gaps %v", len(page.Entries), page.Counted, page.Gaps)
		}
		_, oldest := r.events(1)
		if events, _ := r.events(oldest); oldest < uint64(4*(burstHolds+2*flood)) || len(events) != 7 {
			r.Errorf("%d events from %d", len(events), oldest)
		}

		r.pass(2 * time.Second)
		r.churn(100, 0, func(int) string { return "afterward" })
		if listed, _ := count(Query{Name: "afterward"}); listed != 100 {
			r.Errorf("%d holds are listed after the flood", listed)
		}
	})
}

func TestSizeLimit(t *testing.T) {
	withRig(t, func(c *Config) { c.MaxBytes = 3 * MinBytes }, func(r *rig) {
		r.churn(25_000, 200*time.Millisecond, numbered)
		kept := r.checkTail()
		if size := r.fileSize(); size > 3*MinBytes || size < 2*MinBytes || kept < 8000 || kept > 24_000 {
			r.Errorf("%d bytes hold %d entries", size, kept)
		}
		r.cfg.MaxBytes = MinBytes
		r.restart()
		r.pass(flushInterval)
		if size, kept := r.fileSize(), r.checkTail(); size > MinBytes || kept < 2000 {
			r.Errorf("after lowering the limit, %d bytes hold %d entries", size, kept)
		}
		r.churn(5000, 200*time.Millisecond, numbered)
		if size, kept := r.fileSize(), r.checkTail(); size > MinBytes || kept < 2000 {
			r.Errorf("later, %d bytes hold %d entries", size, kept)
		}
	})
}

func TestStalledDiskLeavesAGap(t *testing.T) {
	withRig(t, nil, func(r *rig) {
		release := r.acquire("before", "a")
		r.pass(2 * flushInterval)
		stall := make(chan struct{})
		r.stall.Store(&stall)
		r.apply(release)
		r.pass(flushInterval)

		// These would deadlock the bubble if they waited for the disk.
		r.churn(maxQueued/1500, 0, func(i int) string { return numbered(i) + strings.Repeat("x", 500) })
		r.acquire("during", "a")
		page := r.query(Query{Name: "a"})
		if len(page.Gaps) != 1 || page.Gaps[0].To != forever || len(page.Entries) != 1 || !page.Entries[0].EndUnknown || r.Status().Recording {
			r.Errorf("during the stall: %+v, %+v", page, r.Status())
		}
		if _, oldest := r.events(1); oldest != r.revision()+1 {
			r.Errorf("events are served from %d during the stall", oldest)
		}
		if r.queue.bytes > maxQueued+1<<20 {
			r.Errorf("%d bytes are queued", r.queue.bytes)
		}

		close(stall)
		r.pass(3 * flushInterval)
		page = r.query(Query{Name: "a"})
		if len(page.Gaps) != 1 || page.Gaps[0].To > now() || !r.Status().Recording || r.Status().Gaps != 1 {
			r.Errorf("after the stall: %+v, %+v", page, r.Status())
		}
		if list := page.Entries; len(list) != 2 || list[0].Cause != machine.EndReleased || list[1].Owner != "during" || !list[1].IsOpen() {
			r.Errorf("%+v", list)
		}
	})
}

// TestIsBehindOnlyWhileSlowingDownHelps checks the signal by which the leader paces the end of a large lease.
func TestIsBehindOnlyWhileSlowingDownHelps(t *testing.T) {
	q, events := queue{wake: make(chan struct{}, 1)}, make([]machine.Event, 1000)
	var got []bool
	for !q.isDropping() {
		q.addEvents(events)
		got = append(got, q.isBehind())
	}
	if got = slices.Compact(got); !slices.Equal(got, []bool{false, true, false}) {
		t.Errorf("behind while the queue fills and overflows = %v, want false, true, false", got)
	}
}
