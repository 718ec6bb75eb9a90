//go:build linux

package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/explore"
	"github.com/distlock/distlock/internal/test/nettest"
)

// TestFaults kills, stops and disconnects servers and clients, one node or three, under
// four workloads at once, each with its checker:
//
//   - crowds: what clients believe is what the servers have;
//   - rivals: the times in which two processes rely on a lock never overlap, and a
//     resource guarded by it accepts no late write, though their clocks are slewed, and
//     though one of them has the client of the first build and is recalled;
//   - linear: the answers are those of a single lock service, in some order;
//   - successors: a lock goes from its holder to the client that replaces it, and to no other.
//
// A plain `go test` kills the leader of three once. Seeds choose the faults, not their
// timing.
func TestFaults(t *testing.T) {
	runExploration(t, func(t *testing.T, x *exploration) {
		var g *group
		if x.seed%3 == 0 {
			g = newSingle(t, "--run-async", "--snapshot-mib", "1").start()
		} else {
			g = startGroup(t, "--run-async", "--snapshot-mib", "1", "--election-timeout", "300ms")
		}
		servers, referee := g.endpoints(), newReferee(t)
		crowds := startCrowds(t, servers, x.seed, referee)
		calls := startLinear(t, servers, x.seed)
		successors, nets := startSuccessors(t, servers)
		x.add(successors)
		if !explore.Long() {
			x.finish() // a holder that misses a recall because the leader died learns of it only 30 s later
			x.add(calls, crowds.workload())
			x.inject(g.faults()[0])
			return
		}
		recalls, net := referee.startRecalls(servers, x.seed%2 == 1)
		x.add(referee.grantsOf("rivals/0"), referee.grantsOf("rivals/1"), recalls, calls, crowds.workload())
		x.injectAtRandom(g.faults(), crowds.faults(), networkFaults(servers, anyOf(nets...)), networkFaults(servers, anyOf(net)))
	})
}

// anyOf returns a function that picks the target of a fault.
func anyOf[T any](targets ...T) func(*rand.Rand) T {
	return func(r *rand.Rand) T { return pick(r, targets...) }
}

// networkFaults returns the faults of the network between a client and the servers.
func networkFaults(servers []string, target func(*rand.Rand) *nettest.Faulty) []fault {
	of := func(name string, cause func(*rand.Rand, *nettest.Faulty)) fault {
		return fault{name, func(r *rand.Rand, hold func()) {
			net := target(r)
			cause(r, net)
			hold()
			net.Mend()
		}}
	}
	return []fault{
		of("client cut off", func(_ *rand.Rand, net *nettest.Faulty) { net.Hold(nettest.ToServer, nettest.FromServer) }),
		of("requests blocked", func(_ *rand.Rand, net *nettest.Faulty) { net.Hold(nettest.ToServer) }),
		of("responses blocked", func(_ *rand.Rand, net *nettest.Faulty) { net.Hold(nettest.FromServer) }),
		of("client cut off from one server", func(r *rand.Rand, net *nettest.Faulty) { net.HoldOnly(pick(r, servers...)) }),
		of("client slow", func(r *rand.Rand, net *nettest.Faulty) { net.Slow(time.Duration(r.IntN(200)) * time.Millisecond) }),
		of("connections swallowed", func(_ *rand.Rand, net *nettest.Faulty) { net.Swallow() }),
		of("connections reset", func(_ *rand.Rand, net *nettest.Faulty) { net.Reset() }),
		of("requests doubled", func(_ *rand.Rand, net *nettest.Faulty) {
			net.Twin()
			net.Reset()
		}),
	}
}

// processFaults returns the faults of a server's process.
func processFaults(role string, target func(*rand.Rand) *member) []fault {
	return []fault{
		{role + " killed", func(r *rand.Rand, hold func()) {
			m := target(r)
			m.kill()
			hold()
			m.start()
		}},
		{role + " stopped", func(r *rand.Rand, hold func()) {
			m := target(r)
			m.signal(syscall.SIGSTOP)
			hold()
			m.signal(syscall.SIGCONT)
		}},
	}
}

// restartAs returns the fault that ends a member with a signal and starts it with a build;
// "" is the one under test.
func restartAs(m *member, path string, sig syscall.Signal) fault {
	return fault{fmt.Sprintf("%s %v, and restarted as %s", m.id, sig, cmp.Or(path, "this build")), func(*rand.Rand, func()) {
		m.stop(sig)
		m.binary = path
		m.start()
	}}
}

// faults returns the faults of a group's processes and of the network between them. The
// first one kills the leader.
func (g *group) faults() []fault {
	if len(g.members) == 1 {
		return processFaults("server", anyOf(g.members...))
	}
	leader := func(*rand.Rand) *member { return g.leader() }
	follower := func(r *rand.Rand) *member { return pick(r, g.others(g.leader())...) }
	partition := func(to, from bool, peers int) func(*rand.Rand, func()) {
		return func(r *rand.Rand, hold func()) {
			leader := g.leader()
			followers := g.others(leader)
			var ways []way
			for _, i := range r.Perm(len(followers))[:peers] {
				if to {
					ways = append(ways, way{followers[i].id, leader.id})
				}
				if from {
					ways = append(ways, way{leader.id, followers[i].id})
				}
			}
			g.net.set(true, ways...)
			hold()
			g.net.mend()
		}
	}
	return slices.Concat(processFaults("leader", leader), processFaults("follower", follower), []fault{
		{"leader alone", partition(true, true, 2)},
		{"nothing reaches the leader", partition(true, false, 2)},
		{"nothing leaves the leader", partition(false, true, 2)},
		{"leader and a follower apart", partition(true, true, 1)},
		{"members slow", func(r *rand.Rand, hold func()) {
			g.net.slow(time.Duration(r.IntN(125)) * time.Millisecond)
			hold()
			g.net.mend()
		}},
		{"members' connections reset", func(*rand.Rand, func()) { g.net.reset() }},
	})
}
