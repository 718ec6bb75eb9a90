//go:build full && linux

package faults

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestFaults kills, stops and disconnects servers (one or three) and clients, and slows the servers'
// disks, while four workloads run concurrently. Each workload checks its own property:
//
//   - crowds: the clients' view of their locks matches the servers' state.
//   - rivals: two processes never rely on a lock at the same time, and a guarded resource accepts
//     no late write, even though their clocks are slewed and one of them uses the first build's
//     client and is recalled.
//   - linearizability: the responses match those of a single lock service in some order.
//   - successors: a lock passes from its holder only to the client that replaces it.
//
// A run without -explore kills the leader of three members once. The seed determines the faults but not
// their timing.
func TestFaults(t *testing.T) {
	runExploration(t, func(t *testing.T, x *exploration) {
		var g *process.Group
		if x.seed%3 == 0 {
			g = process.NewSingle(t, "--run-async", "--snapshot-mib", "1")
		} else {
			g = process.NewGroup(t, process.NewPartitions(t), "--run-async", "--snapshot-mib", "1", "--election-timeout", "300ms")
		}
		if explore.Long() {
			g.UseSlowDisks()
		}
		servers, referee := g.Start().Endpoints(), newReferee(t)
		crowds := startCrowds(t, servers, x.seed, referee)
		calls := startLinear(t, servers, x.seed)
		successors, nets := startSuccessors(t, servers)
		x.add(successors)
		if !explore.Long() {
			x.finish() // if the leader's death drops a recall, the holder only learns of it 30 s later
			x.add(calls, crowds.workload())
			x.inject(groupFaults(g)[0])
			return
		}
		recalls, net := referee.startRecalls(servers, x.seed%2 == 1)
		x.add(referee.grantsOf("rivals/0"), referee.grantsOf("rivals/1"), recalls, calls, crowds.workload())
		x.injectAtRandom(groupFaults(g), diskFaults(g), crowds.faults(), networkFaults(servers, anyOf(nets...)), networkFaults(servers, anyOf(net)))
	})
}

// anyOf returns a function that picks the target of a fault.
func anyOf[T any](targets ...T) func(*rand.Rand) T {
	return func(r *rand.Rand) T { return pick(r, targets...) }
}

// networkFaults returns the faults for the network between a client and the servers.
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
		of("requests duplicated", func(_ *rand.Rand, net *nettest.Faulty) {
			net.Twin()
			net.Reset()
		}),
	}
}

// processFaults returns the faults for a server process.
func processFaults(role string, target func(*rand.Rand) *process.Member) []fault {
	return []fault{
		{role + " killed", func(r *rand.Rand, hold func()) {
			m := target(r)
			m.Kill()
			hold()
			m.Start()
		}},
		{role + " stopped", func(r *rand.Rand, hold func()) {
			m := target(r)
			m.Signal(syscall.SIGSTOP)
			hold()
			m.Signal(syscall.SIGCONT)
		}},
	}
}

// restartAs returns a fault that stops a member with sig and restarts it with the binary at path;
// "" means the binary under test.
func restartAs(m *process.Member, path string, sig syscall.Signal) fault {
	return fault{fmt.Sprintf("%s %v, and restarted as %s", m.ID, sig, cmp.Or(path, "this build")), func(*rand.Rand, func()) {
		m.Stop(sig)
		m.Binary = path
		m.Start()
	}}
}

// groupFaults returns the process and network faults for a group. The first one kills the leader.
func groupFaults(g *process.Group) []fault {
	if len(g.Members) == 1 {
		return append(processFaults("server", anyOf(g.Members...)), shortPauses(g))
	}
	leader := func(*rand.Rand) *process.Member { return g.Leader() }
	follower := func(r *rand.Rand) *process.Member { return pick(r, g.Others(g.Leader())...) }
	partition := func(to, from bool, peers int) func(*rand.Rand, func()) {
		return func(r *rand.Rand, hold func()) {
			leader := g.Leader()
			followers := g.Others(leader)
			var links []process.Link
			for _, i := range r.Perm(len(followers))[:peers] {
				if to {
					links = append(links, process.Link{From: followers[i].ID, To: leader.ID})
				}
				if from {
					links = append(links, process.Link{From: leader.ID, To: followers[i].ID})
				}
			}
			g.Net.Set(true, links...)
			hold()
			g.Net.Heal()
		}
	}
	return slices.Concat(processFaults("leader", leader), processFaults("follower", follower), []fault{
		{"leader isolated", partition(true, true, len(g.Members)-1)},
		{"traffic to the leader blocked", partition(true, false, len(g.Members)-1)},
		{"traffic from the leader blocked", partition(false, true, len(g.Members)-1)},
		{"leader cut off from one follower", partition(true, true, 1)},
		{"members slow", func(r *rand.Rand, hold func()) {
			g.Net.SetDelay(time.Duration(r.IntN(125)) * time.Millisecond)
			hold()
			g.Net.Heal()
		}},
		{"members' connections reset", func(*rand.Rand, func()) { g.Net.Reset() }},
		shortPauses(g),
	})
}
