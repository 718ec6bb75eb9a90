//go:build linux

// Package process runs the real distlock binary for the suites that test it in separate processes.
// A Server is one process, a Group is a cluster of them, and Partitions controls the network
// between a group's members. A Child is a client process.
package process

import (
	"cmp"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/build"
	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/proctest"
)

// Binary is the path of the distlock binary under test. Main sets it.
var Binary string

// ports is the range that the suite's servers listen on. Main sets it.
var ports *porttest.Range

// Suite configures the tests of one package.
type Suite struct {
	Ports *porttest.Range
	Tags  []string // build tags of the binary under test

	// TestsPerCPU is how many tests run at once; the default is 3. They often wait, but each starts
	// several processes, so too many would starve other suites.
	TestsPerCPU int

	// Children lists the programs that the test binary can also run as, by the environment
	// variable that selects them.
	Children map[string]func(args []string) error
}

// Main builds the binary under test, runs the tests and exits. Call it from TestMain.
func Main(m *testing.M, suite Suite) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // discard client warnings
	for env, program := range suite.Children {
		if os.Getenv(env) == "" {
			continue
		}
		if err := program(os.Args[1:]); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", env, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(runTests(m, suite))
}

func runTests(m *testing.M, suite Suite) int {
	ports = suite.Ports
	proctest.DefaultSignals()
	os.Setenv("DISTLOCK_HTTP_ADDRESS", "none") // concurrent servers cannot share the default address
	dir, err := os.MkdirTemp("", "distlock-e2e")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	Binary, err = build.Distlock(dir, suite.Tags...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	flag.Parse()
	if parallel := flag.Lookup("test.parallel"); parallel.Value.String() == parallel.DefValue {
		parallel.Value.Set(strconv.Itoa(cmp.Or(suite.TestsPerCPU, 3) * runtime.GOMAXPROCS(0)))
	}
	return m.Run()
}
