//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// BenchmarkFailOver kills b.N leaders of three members that reach each other directly, with
// a server's defaults, and reports how long it takes until another leads, and until a client
// has its next grant.
func BenchmarkFailOver(b *testing.B) {
	g := newGroup(b, nil, "--election-timeout", "200ms").start()
	g.settled(g.members[0], 3)
	c := patientClient(b, g.endpoints()...)
	grant := func(name string) {
		lock, err := c.Acquire(b.Context(), name)
		if err != nil {
			b.Fatal(err)
		}
		lock.Release(b.Context())
	}
	var elected, granted []time.Duration
	for n := range b.N {
		leader := g.leader()
		grant("before")
		time.Sleep(time.Duration(n%10) * 13 * time.Millisecond) // between any two heartbeats
		killed := time.Now()
		leader.kill()
		leads := make(chan time.Duration)
		go func() {
			g.leader(leader)
			leads <- time.Since(killed)
		}()
		grant(fmt.Sprint("after ", n))
		granted = append(granted, time.Since(killed))
		elected = append(elected, <-leads)
		leader.start()
		g.settled(g.members[n%3], 3)
	}
	slices.Sort(elected)
	slices.Sort(granted)
	reportSpans(b, "election", elected)
	reportSpans(b, "grant", granted)
}
