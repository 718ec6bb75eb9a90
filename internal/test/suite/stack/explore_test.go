//go:build full

package stack

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/explore"
)

func TestOverlappingFaults(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	played, withSnapshot, failed := 0, 0, 0
	for seed := range explore.Seeds(t, 3) {
		report, snapshots := play(t, seed)
		played++
		withSnapshot += min(snapshots, 1)
		switch {
		case report == "":
		case *keepGoing:
			failed++
			fmt.Printf("%sto replay this seed: %s\n\n", report, explore.Command(t, seed))
		default:
			t.Error(report)
		}
	}
	t.Logf("%d of %d seeds installed a snapshot", withSnapshot, played)
	if failed > 0 {
		t.Errorf("%d seeds failed", failed)
	}
}
