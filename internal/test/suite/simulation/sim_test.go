package simulation

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/invariants"
)

// TestSeeds simulates runs and checks each against every invariant.
func TestSeeds(t *testing.T) {
	var virtual time.Duration
	ran, steps, events, recalled, handed, overdue := 0, 0, 0, 0, 0, 0
	eachSeed(t, 100, func(t *testing.T, seed uint64) {
		w := Run(seed)
		list := w.Check()
		for _, v := range list {
			t.Error(v)
		}
		if len(list) > 0 {
			t.Logf("preceding events:\n%s", w.Story(list[0].At, 200))
		}
		ran++
		virtual += w.Virtual()
		steps += w.Steps
		for _, e := range w.history.Events() {
			events++
			if e.Kind == invariants.HoldEnded && e.Cause == invariants.Recalled {
				recalled++
			}
			if e.Kind == invariants.HoldEnded && e.Cause == invariants.Overdue {
				overdue++
			}
			if e.Handed {
				handed++
			}
		}
	})
	t.Logf("%d seeds, %.1f virtual hours, %d steps, %d events in the histories; %d holds not released after a recall, %d handed over, %d overdue",
		ran, virtual.Hours(), steps, events, recalled, handed, overdue)
	if ran >= 40 && (recalled == 0 || handed == 0 || overdue == 0) {
		t.Error("want at least one recall that timed out, one handover and one overdue hold")
	}
}

// eachSeed simulates seeds, each in its own bubble, until one fails.
func eachSeed(t *testing.T, smallest int, simulate func(t *testing.T, seed uint64)) {
	for seed := range explore.Seeds(t, smallest) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { // a subtest, because a failing bubble stops the enclosing test
			synctest.Test(t, func(t *testing.T) { simulate(t, seed) })
		})
	}
}

// TestSeedReplaysExactly checks that a seed always produces the same history, to the nanosecond.
func TestSeedReplaysExactly(t *testing.T) {
	for seed := range explore.Seeds(t, 4) {
		var digests []uint64
		for range 2 {
			synctest.Test(t, func(t *testing.T) { digests = append(digests, Run(seed).Digest()) })
		}
		if digests[0] != digests[1] {
			t.Errorf("seed %d has digests %x", seed, digests)
		}
	}
}
