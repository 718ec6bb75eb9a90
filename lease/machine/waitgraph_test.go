package machine

import (
	"fmt"
	"slices"
	"testing"
)

// graphScene applies acquisitions that wait if they must.
type graphScene struct {
	*Machine
	requests RequestID
}

func (s *graphScene) do(c Command) Result {
	return s.Apply(Batch{Commands: []Command{c}}).Results[0]
}

func (s *graphScene) newLease() LeaseID { return s.do(&GrantLease{TTL: 1}).Lease }

// ask makes an exclusive request. Lease 0 creates an implicit lease.
func (s *graphScene) ask(id LeaseID, actor string, names ...string) {
	s.requests++
	s.do(&Acquire{Lease: id, Request: s.requests, Names: names, Mode: Exclusive, TTL: 1, Wait: true, Actor: actor})
}

func (s *graphScene) graph(name string) WaitGraph {
	return s.Copy().WaitGraph(name, func(string) bool { return true })
}

func TestWaitGraphLinksHoldsToWaits(t *testing.T) {
	for _, c := range []struct {
		holdActor, waitActor string
		sameLease, linked    bool
	}{
		{"", "", true, true}, {"x", "", true, true}, {"", "x", true, true}, {"x", "x", true, true}, {"x", "y", true, false},
		{"", "", false, false}, {"x", "x", false, true}, {"x", "y", false, false},
	} {
		s := &graphScene{Machine: New(0)}
		holdLease, waitLease := s.newLease(), s.newLease()
		if c.sameLease {
			waitLease = holdLease
		}
		s.ask(0, "", "b")
		s.ask(holdLease, c.holdActor, "a")
		s.ask(waitLease, c.waitActor, "b")
		g := s.graph("a")
		if linked := len(g.Nodes[0].Waits) == 1; linked != c.linked || len(g.Roots) != 1 || (g.Nodes[g.Roots[0]].Name == "b") != c.linked {
			t.Errorf("%+v: waits = %v, roots = %v", c, g.Nodes[0].Waits, g.Roots)
		}
	}
}

func TestWaitReasonsInGracePeriod(t *testing.T) {
	s := &graphScene{Machine: New(0)}
	s.BeginGrace(5)
	s.do(&ForceRelease{Name: "a"})
	s.ask(0, "", "a", "b")
	s.ask(0, "", "a")
	k, _ := s.Lock("a")
	if got := []WaitReason{k.Waiters[0].Reason, k.Waiters[1].Reason}; !slices.Equal(got, []WaitReason{WaitOtherLock, WaitQueue}) {
		t.Errorf("reasons = %v, want another lock and the queue", got)
	}
	if got := s.graph("a").Nodes[0].Blockers; len(got) != 1 || got[0].Reason != WaitGrace || got[0].Lock.Name != "b" {
		t.Errorf("blockers = %+v, want the grace period of b", got)
	}
}

func TestWaitGraphStopsInALongChain(t *testing.T) {
	s := &graphScene{Machine: New(0)}
	for i := range maxGraphNodes {
		id := s.newLease()
		s.ask(id, "", fmt.Sprint(i))
		s.ask(id, "", fmt.Sprint(i-1))
	}
	g := s.graph(fmt.Sprint(maxGraphNodes - 1))
	if len(g.Nodes) != maxGraphNodes || !g.Nodes[maxGraphNodes-1].Truncated || len(g.Roots) > 0 {
		t.Errorf("%d nodes with roots %v, want %d, the last one truncated and no root", len(g.Nodes), g.Roots, maxGraphNodes)
	}
}

// crowdedScene has a lock "a" with 100,000 waiters. Its holder waits for "b", behind all of them.
func crowdedScene() *graphScene {
	s := &graphScene{Machine: New(0)}
	id := s.newLease()
	s.ask(id, "", "a")
	s.ask(0, "", "b")
	for range 100_000 {
		s.ask(0, "", "a", "b")
	}
	s.ask(id, "", "b")
	return s
}

func TestWaitGraphIgnoresQueueLength(t *testing.T) {
	examined := 0
	g := crowdedScene().Copy().WaitGraph("a", func(string) bool {
		examined++
		return true
	})
	wait := g.Nodes[g.Nodes[0].Waits[0]]
	if len(g.Nodes) != maxGraphParties+3 || examined > maxGraphNodes || wait.Blockers[0].Position != 100_001 || len(g.Roots) != 1 {
		t.Errorf("%d nodes, %d locks examined, position %d, roots %v", len(g.Nodes), examined, wait.Blockers[0].Position, g.Roots)
	}
}

func TestWaitGraphLimitsItsScanOfLeases(t *testing.T) {
	s := &graphScene{Machine: New(0)}
	id := s.newLease()
	for i := range maxGraphParties {
		s.do(&Acquire{Lease: id, Request: RequestID(i + 1), Names: []string{"a"}, Mode: Shared})
	}
	s.requests = maxGraphParties
	for i := range maxGraphScan / maxGraphParties {
		s.ask(id, "", fmt.Sprint(i))
	}
	if g := s.graph("a"); g.Nodes[0].Truncated || !g.Nodes[maxGraphParties-1].Truncated {
		t.Errorf("roots = %v, want all holders but the last", g.Roots)
	}
}

func BenchmarkWaitGraph(b *testing.B) {
	s := crowdedScene()
	for b.Loop() {
		s.graph("a")
	}
}
