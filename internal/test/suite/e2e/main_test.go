//go:build full && linux

// Package e2e tests the real binary the way users run it: clusters, TLS, the MCP server and the
// original protocol. Each test scripts one scenario, and asserts order and outcome, never durations.
//
// Run it with `make test-server`, which sets the build tag full.
package e2e

import (
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

func TestMain(m *testing.M) {
	process.Main(m, process.Suite{Ports: porttest.E2E})
}
