package simulation

import (
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/tune"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

func TestMain(m *testing.M) {
	tune.UseMemory()
	machine.StepLocks = 1                       // so that every lease with two locks is freed in steps
	lease.ClaimTimeout = 200 * time.Millisecond // below the clients' TTLs
	m.Run()
}
