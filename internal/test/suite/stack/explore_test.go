//go:build full

package stack

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

func TestOverlappingFaults(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	played, failed := 0, 0
	total, seedsWith := make(tally), make(tally)
	for seed := range explore.Seeds(t, fixedSeeds) {
		report, counted := play(t, seed)
		played++
		for event, n := range counted {
			total[event] += n
			seedsWith[event]++
		}
		switch {
		case report == "":
		case *keepGoing:
			failed++
			fmt.Printf("%sto replay this seed: %s\n\n", report, explore.Command(t, seed))
		default:
			t.Error(report)
		}
	}
	for _, event := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%s: %d, in %.1f%% of the seeds", event, total[event], 100*float64(seedsWith[event])/float64(played))
	}
	for loss, bound := range lossBounds {
		if exceedsBound(seedsWith[loss], played, bound) {
			t.Errorf("%d of %d seeds had %s, want at most %.0f%%", seedsWith[loss], played, loss, 100*bound)
		}
	}
	if failed > 0 {
		t.Errorf("%d seeds failed", failed)
	}
}
