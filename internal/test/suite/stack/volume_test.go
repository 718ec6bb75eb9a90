//go:build full

package stack

import (
	"fmt"
	"testing"
	"time"
)

// TestSurvival strikes holders at several points of their renewal interval, from just before a renewal. Half of
// them are new, and so have no standby connections. With -v, it prints the longest gaps.
func TestSurvival(t *testing.T) {
	const strikeAt, phases = 35 * time.Second, 3
	for _, row := range incidents {
		t.Run(row.name, func(t *testing.T) {
			g := &gaps{longest: make(map[time.Duration]time.Duration)}
			playScript(t, row.members, func(w *world, _ string, _ []string) {
				w.isUnary = func(string) bool { return row.unary }
				for _, ttl := range survivalTTLs {
					for i := range time.Duration(2 * phases) {
						interval := ttl / 3
						age := interval - interval*(i%phases)/phases + 2*interval*(i/phases) - 5*time.Millisecond
						u := w.newHolder(fmt.Sprint("holder-", ttl, "-", int(i)), row.oneName)
						w.tasks.Go(func() { w.holdFrom(strikeAt-age, u, ttl, g) })
					}
				}
				w.advance(strikeAt - w.now())
				w.strike(row)
				w.advance(26 * time.Second)
			})
			for _, ttl := range survivalTTLs {
				gap := g.longest[ttl]
				t.Logf("TTL %v: renewed %v late", ttl, (gap - ttl/3).Round(10*time.Millisecond))
				if gap >= ttl*5/6 && ttl.Seconds() >= row.ttl {
					t.Errorf("Acquire lost a lock with a TTL of %v", ttl)
				} else if gap >= ttl*7/12 && ttl.Seconds() >= row.runTTL {
					t.Errorf("distlock run would stop a command with a TTL of %v, after a gap of %v", ttl, gap)
				}
			}
		})
	}
}

// TestSurvivalOfOutages cuts holders off from all members, for a third and for a sixth of their TTL.
func TestSurvivalOfOutages(t *testing.T) {
	const strikeAt, phases = 25 * time.Second, 8
	for part, limit := range map[time.Duration]time.Duration{3: 10, 6: 7} { // the limit is in twelfths of the TTL
		g := &gaps{longest: make(map[time.Duration]time.Duration)}
		playScript(t, 3, func(w *world, _ string, _ []string) {
			var faults []fault
			for _, ttl := range survivalTTLs {
				outage := fault{kind: partition, until: strikeAt + ttl/part}
				for i := range time.Duration(phases) {
					u := w.newHolder(fmt.Sprint("holder-", ttl, "-", int(i)), false)
					w.tasks.Go(func() { w.holdFrom(strikeAt-2*ttl/3+ttl/3*i/phases+5*time.Millisecond, u, ttl, g) })
					for _, m := range w.members {
						outage.cuts = append(outage.cuts, link{u.host, m.name}, link{m.name, u.host})
					}
				}
				faults = append(faults, outage)
			}
			w.advance(strikeAt - w.now())
			for _, outage := range faults {
				w.begin(outage)
			}
			w.advance(26 * time.Second)
		})
		for _, ttl := range survivalTTLs {
			t.Logf("TTL %v, outage of %v: renewed %v late", ttl, ttl/part, (g.longest[ttl] - ttl/3).Round(10*time.Millisecond))
			if gap := g.longest[ttl]; gap >= ttl*limit/12 || gap < ttl/3+ttl/part/2 {
				t.Errorf("with a TTL of %v, an outage of %v caused a gap of %v, want it below %v", ttl, ttl/part, gap, ttl*limit/12)
			}
		}
	}
}
