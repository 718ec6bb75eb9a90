//go:build full && linux

// Package run tests distlock run, and how other commands handle signals, terminals and blocked
// output, with real processes. Tests assert order and outcome, never durations.
//
// Run it with `make test-cli`, which sets the build tag full.
package run

import (
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// portable is set by the build tag of that name, which then also applies to the binary under test.
var portable bool

func TestMain(m *testing.M) {
	suite := process.Suite{Ports: porttest.Run, Children: map[string]func(args []string) error{
		counterEnv: func([]string) error { return counter() },
		rootEnv:    func(args []string) error { return becomeRoot(args[0]) },
	}}
	suite.TestsPerCPU = 7 // the long tests wait for a lease to expire
	if portable {
		suite.Tags = []string{"portable"}
	}
	process.Main(m, suite)
}
