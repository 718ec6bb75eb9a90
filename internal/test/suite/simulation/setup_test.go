package simulation

import (
	"testing"

	"github.com/distlock/distlock/internal/test/kit/tune"
	"github.com/distlock/distlock/lease/machine"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	machine.StepLocks = 1 // so that every lease with two locks is freed in steps
	m.Run()
}
