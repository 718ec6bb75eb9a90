// Package porttest allocates free loopback ports for tests.
package porttest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
)

// Each package has its own range, because the packages' tests run concurrently. All ranges are
// below the kernel's ephemeral ports, so that an outgoing connection cannot take a port first.
// The Makefile uses port 7900.
var (
	Conformance = newRange(7_100, 800)
	Faults      = newRange(10_000, 10_000)
	E2E         = newRange(20_000, 4_900)
	Smoke       = newRange(24_900, 100)
	Run         = newRange(25_000, 5_000)
	Benchmarks  = newRange(30_000, 2_000)
	Console     = newRange(32_000, 700)
	Examples    = newRange(32_700, 60)
)

// Range is a range of ports. It is safe for concurrent use.
type Range struct {
	first, count uint32
	last         atomic.Uint32 // the last port tried
}

// newRange returns a range of count ports that starts at first. Allocation starts at a random
// port, because other test runs may be in progress.
func newRange(first, count uint32) *Range {
	r := &Range{first: first, count: count}
	r.last.Store(rand.Uint32N(count))
	return r
}

// Address returns an address that has no listener and was not returned recently.
func (r *Range) Address(t testing.TB) string {
	t.Helper()
	l, err := r.Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// Listen listens on a port that was not returned recently.
func (r *Range) Listen() (net.Listener, error) {
	for range r.count {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", r.first+r.last.Add(1)%r.count))
		if err == nil {
			return l, nil
		}
	}
	return nil, errors.New("no port is free")
}
