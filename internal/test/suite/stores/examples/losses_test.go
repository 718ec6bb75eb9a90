//go:build examples

package examples

import (
	"testing"

	"github.com/distlock/distlock/internal/test/suite/stores/exampletest"
)

func TestJobStopsWithoutItsLock(t *testing.T) {
	t.Parallel()
	srv := startProduction(t, "sum")
	job := exampletest.Example{
		Command: command(t, "examples/job") + " -batches 1000000000 -dir " + t.TempDir(), Dir: repository,
		Lock: "sum", Working: "saved batch", Success: "done", Stopped: "stopped: .*operator",
	}
	srv.CheckBusy(t, job)
	srv.CheckBroken(t, job)
}
