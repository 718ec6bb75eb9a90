//go:build linux

package e2e

import (
	"syscall"
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/check"
	"github.com/distlock/distlock/internal/test/e2e/rival"
	"github.com/distlock/distlock/internal/test/explore"
)

// TestMixedBuilds replaces the build of one server, or of three in any order and back,
// while clients of both builds compete for a lock, and for permits, which the first build
// does not know. A plain `go test` has this build alone.
func TestMixedBuilds(t *testing.T) {
	runExploration(t, func(t *testing.T, x *exploration) {
		old, tree := "", ""
		if explore.Long() {
			tree = earlier(t, []string{firstBuild, "5dce556"}[x.seed/2%2])
			old = tree + "/distlock"
		}
		g := newSingle(t)
		if x.seed%2 == 0 {
			g = newGroup(t, newPartitions(t), "--election-timeout", "500ms")
		}
		servers, referee := g.useBinary(old).start().endpoints(), newReferee(t)
		if tree != "" {
			referee.competeAs(tree, servers, "rivals/0", x.rng.IntN(2) == 0)
		}
		referee.compete(servers, check.Event{}, &rival.Rival{Name: "rivals/0"})
		const limit = 5
		for n := range 4 {
			permits := 1 + n%3
			referee.compete(servers, check.Event{Shared: true, Limit: limit, Permits: permits}, &rival.Rival{
				Name: "permits", Options: []client.AcquireOption{client.Limit(limit), client.Permits(uint32(permits))},
			})
		}
		x.add(referee.grantsOf("rivals/0"), referee.grantsOf("permits"), workload{finish: referee.finish})

		signal := anyOf(syscall.SIGKILL, syscall.SIGTERM)
		if len(g.members) > 1 {
			for range 6 { // one member is always old, so that the others may go back
				x.inject(restartAs(pick(x.rng, g.members[:2]...), pick(x.rng, old, ""), signal(x.rng)))
			}
		}
		for _, m := range g.members {
			x.inject(restartAs(m, "", signal(x.rng)))
		}
		c := patientClient(t, servers...)
		await(t, "a level with permits", func() bool {
			lock, err := c.Acquire(t.Context(), "other permits", client.Limit(limit), client.Permits(limit))
			return err == nil && lock.Release(t.Context()) == nil
		})
	})
}
