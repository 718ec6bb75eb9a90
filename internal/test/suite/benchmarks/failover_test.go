//go:build linux

package benchmarks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// BenchmarkFailOver kills the leader of a three-member cluster b.N times, with default settings
// and no proxies. It reports the time until a new leader is elected and until a client gets its
// next grant.
func BenchmarkFailOver(b *testing.B) {
	g := process.NewGroup(b, nil, "--election-timeout", "200ms").Start()
	g.AwaitVoters(g.Members[0], 3)
	c := process.UntimedClient(b, g.Endpoints()...)
	grant := func(name string) {
		lock, err := c.Acquire(b.Context(), name)
		if err != nil {
			b.Fatal(err)
		}
		lock.Release(b.Context())
	}
	var elected, granted []time.Duration
	for n := range b.N {
		leader := g.Leader()
		grant("before")
		time.Sleep(time.Duration(n%10) * 13 * time.Millisecond) // vary the offset from the last heartbeat
		killed := time.Now()
		leader.Kill()
		leads := make(chan time.Duration)
		go func() {
			g.Leader(leader)
			leads <- time.Since(killed)
		}()
		grant(fmt.Sprint("after ", n))
		granted = append(granted, time.Since(killed))
		elected = append(elected, <-leads)
		leader.Start()
		g.AwaitVoters(g.Members[n%3], 3)
	}
	slices.Sort(elected)
	slices.Sort(granted)
	reportSpans(b, "election", elected)
	reportSpans(b, "grant", granted)
}
