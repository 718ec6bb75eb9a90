//go:build linux

// Package benchmarks measures real servers, for the figures in docs/performance.md.
package benchmarks

import (
	"testing"

	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

func TestMain(m *testing.M) {
	process.Main(m, process.Suite{Ports: porttest.Benchmarks})
}
