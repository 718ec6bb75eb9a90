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
	played, withAnyFaults, failed := 0, 0, 0
	total, seedsWith := make(tally), make(tally)
	for seed := range explore.Seeds(t, fixedSeeds) {
		report, counted := play(t, seed)
		played++
		if !staysWithinPromise(seed) {
			withAnyFaults++
		}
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
	t.Logf("the promise covered %d%% of the %s", 100*total[promisedRenewals]/max(total[delayedRenewals], 1), delayedRenewals)
	for loss, bound := range lossBounds {
		if exceedsBound(seedsWith[loss], withAnyFaults, bound) {
			t.Errorf("%d of %d seeds had %s, want at most %.0f%%", seedsWith[loss], withAnyFaults, loss, 100*bound)
		}
	}
	if seedsWith[busyBursts] >= 5 && total[batchPauses] == 0 {
		t.Errorf("%d seeds had busy workers, but no batch waited for them", seedsWith[busyBursts])
	}
	if failed > 0 {
		t.Errorf("%d seeds failed", failed)
	}
}
