//go:build full

package replica

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/lease"
)

// TestRandomDisks changes the members' sync times at random, between other faults that leave a majority
// running and connected. Renewals must never pause for long enough to cost a holder its lock.
func TestRandomDisks(t *testing.T) {
	for seed := range explore.Seeds(t, 1) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			s := newDiskScene(t, 3+2*random.IntN(2))
			renewals := s.renewals()
			for range random.IntN(3) {
				s.commits()
			}
			for range 4 {
				for _, id := range slices.Sorted(maps.Keys(s.disks)) {
					s.disks[id].Set([]time.Duration{fastSync, 30 * time.Millisecond, 150 * time.Millisecond, 400 * time.Millisecond}[random.IntN(4)])
				}
				time.Sleep(time.Duration(random.Int64N(int64(5 * time.Second))))
				fault := s.injectFault(random)
				time.Sleep(4 * time.Second)
				if pause := renewals.longestPause(); pause >= renewalSlack {
					t.Fatalf("renewals paused for %v after this fault: %s", pause, fault)
				}
			}
			s.setAll(fastSync)
			s.awaitHandover() // meanwhile, the old leader redirects commits
			if err := commit(s.leader()); err != nil {
				t.Errorf("a commit after the faults failed: %v", err)
			}
		})
	}
}

// TestFailoverOnSlowDisks slows the disks of an idle cluster, so that no member has measured them, and
// kills the leader. One election must do, and take two syncs for the votes and two for the first entries.
func TestFailoverOnSlowDisks(t *testing.T) {
	const ms = time.Millisecond
	for _, followers := range [][]time.Duration{
		{0, 0}, {60 * ms, 60 * ms}, {400 * ms, 400 * ms}, {5 * time.Second, 5 * time.Second},
		{fastSync, 400 * ms}, {400 * ms, fastSync}, {fastSync, 3 * time.Second},
		{fastSync, fastSync, 3 * time.Second, 3 * time.Second}, {400 * ms, 400 * ms, 400 * ms, hangs},
	} {
		t.Run(fmt.Sprint(followers), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newDiskScene(t, len(followers)+1)
				old, term := s.leader(), s.term()
				for i, id := range slices.Sorted(slices.Values(s.others(old))) {
					s.disks[id].Set(followers[i])
				}
				slowestNeeded := slices.Sorted(slices.Values(followers))[len(followers)/2]
				s.kill(old)
				began := time.Now()
				s.leader()
				if took, limit := time.Since(began), 200*ms+4*slowestNeeded; took > limit {
					t.Errorf("the failover took %v, want at most %v", took, limit)
				}
				s.wantElections(term, 1)
			})
		})
	}
}

func TestColdStartOnSlowDisks(t *testing.T) {
	for _, syncTime := range []time.Duration{400 * time.Millisecond, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 5)
			var configs []Config
			for _, n := range s.nodes {
				s.isolate(n.nodeID, true)
				configs = append(configs, s.kill(n))
			}
			s.setAll(syncTime)
			for _, cfg := range configs {
				s.isolate(cfg.NodeID, false)
				s.restart(cfg)
			}
			began := time.Now()
			s.leader()
			if took, limit := time.Since(began), time.Second+4*syncTime; took > limit {
				t.Errorf("a cold start with syncs of %v took %v, want at most %v", syncTime, took, limit)
			}
		})
	}
}

// TestLeaderStaysUnlessOthersDoBetter checks the faults in which a new leader would not help, or could not
// be elected. The leader must keep renewing.
func TestLeaderStaysUnlessOthersDoBetter(t *testing.T) {
	const dead, slow = -1, 1500 * time.Millisecond
	for name, syncTimes := range map[string][3]time.Duration{ // the leader's comes first
		"all are slow":                      {slow, slow, slow},
		"all are slower than a call's time": {5 * time.Second, 5 * time.Second, 5 * time.Second},
		"all hang":                          {hangs, hangs, hangs},
		"the followers hang":                {fastSync, hangs, hangs},
		"it and a follower hang":            {hangs, hangs, fastSync},
		"it hangs and a follower is dead":   {hangs, dead, fastSync},
		"it is a little slower":             {300 * time.Millisecond, 150 * time.Millisecond, 150 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newDiskScene(t, 3)
				leader, term := s.leader(), s.term()
				renewals, commits := s.renewals(), s.commits()
				for i, id := range append([]string{leader.nodeID}, s.others(leader)...) {
					if syncTimes[i] == dead {
						s.kill(s.nodes[id])
					} else {
						s.disks[id].Set(syncTimes[i])
					}
				}
				time.Sleep(15 * time.Second)
				if slowest := slices.Max(syncTimes[:]); slowest != hangs {
					wantPauseBelow(t, "commits", commits, slowest+200*time.Millisecond)
				}
				s.setAll(fastSync)
				time.Sleep(time.Second)
				wantPauseBelow(t, "renewals", renewals, 200*time.Millisecond)
				s.wantElections(term, 0)
			})
		})
	}
}

func TestLeaderWithSlowDiskHandsOver(t *testing.T) {
	for _, syncTime := range []time.Duration{60 * time.Millisecond, 400 * time.Millisecond, 900 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, 3)
			old, term := s.leader(), s.term()
			renewals := s.renewals()
			s.commits()
			s.disks[old.nodeID].Set(syncTime)
			time.Sleep(2 * time.Second)
			s.wantElections(term, 0)
			time.Sleep(8 * time.Second)
			began := time.Now()
			if err := commit(s.leader()); err != nil || time.Since(began) > 2*fastSync {
				t.Errorf("10 s after the leader's syncs rose to %v, a commit took %v: %v", syncTime, time.Since(began), err)
			}
			time.Sleep(10 * time.Second)
			wantPauseBelow(t, "renewals", renewals, 250*time.Millisecond+2*syncTime)
			s.wantElections(term, 1)
		})
	}
}

// TestHandoversBackOff makes the disk of every leader slow, as load that follows the leader would.
func TestHandoversBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDiskScene(t, 3)
		s.commits()
		var tenures []time.Duration
		for len(tenures) < 7 { // some member leads for the third time
			leader, began := s.leader(), time.Now()
			s.setAll(fastSync)
			s.disks[leader.nodeID].Set(200 * time.Millisecond)
			s.leader(leader.nodeID)
			tenures = append(tenures, time.Since(began))
		}
		if slices.Max(tenures) < 4*minHandoverDelay {
			t.Errorf("tenures = %v, want them to double for each member", tenures)
		}
	})
}

func TestSilentLeaderIsReplacedAfterOneTimeout(t *testing.T) {
	for _, members := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			s := newDiskScene(t, members)
			for range 3 {
				old, began := s.leader(), time.Now()
				s.isolate(old.nodeID, true)
				s.leader(old.nodeID)
				if took := time.Since(began); took < 900*time.Millisecond || took > 1100*time.Millisecond {
					t.Errorf("with %d members, the failover took %v, want about %v", members, took, DefaultElectionTimeout)
				}
				s.isolate(old.nodeID, false)
				time.Sleep(5 * time.Second)
			}
		})
	}
}

// TestElectionsUnderLatency counts elections under a healthy leader, and measures failover from
// a silent one, for several round-trip times and election timeouts. There must be no spurious
// elections when the timeout is ten times the round trip, as the manual advises.
func TestElectionsUnderLatency(t *testing.T) {
	for _, trip := range []time.Duration{0, 50 * time.Millisecond, 100 * time.Millisecond, 200 * time.Millisecond} {
		for _, timeout := range []time.Duration{200 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second} {
			if !explore.Long() && timeout != max(200*time.Millisecond, 10*trip) {
				continue
			}
			t.Run(fmt.Sprintf("%v %v", trip, timeout), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testElectionsUnderLatency(t, trip, timeout) })
			})
		}
	}
}

// TestMinorityLetsRenewalsGo cuts off the leader and one follower. Clients can reach the other three.
func TestMinorityLetsRenewalsGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, nil)
		l := c.leader()
		acquire(t, l.Replica, 0)
		c.waitConverged(l)
		follower, majority := c.nodes[c.others(l)[0]], []string(nil)
		for _, id := range c.others(l) {
			if id != follower.nodeID {
				majority = append(majority, id)
			}
		}
		c.net.set(true, append(bothDirections(l.nodeID, majority...), bothDirections(follower.nodeID, majority...)...)...)
		eventually(t, "the leader steps down", func() bool { return l.raft.State() != raft.Leader })
		elapsed.AtMost(t, DefaultElectionTimeout/4, "forgetting the leader", func() {
			eventually(t, "its follower notices", func() bool { return follower.leader.get().id == "" })
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		elapsed.AtMost(t, DefaultElectionTimeout/2, "a renewal's wait for a leader", func() { follower.Leader(ctx, 0) })
		follower.Leader(ctx, lease.RenewalLanes)
		if ctx.Err() == nil {
			t.Error("another call did not wait for a leader")
		}
		c.healAll()
		eventually(t, "renewals wait again", func() bool { return follower.leader.untilCutOff().Err() == nil })
	})
}

// TestOverlappingMajoritiesKeepTheLeader checks that members that cannot reach the leader neither
// depose it nor delay it, although each of them reaches a majority.
func TestOverlappingMajoritiesKeepTheLeader(t *testing.T) {
	for _, row := range []struct {
		shape                nettest.Shape
		leaderAt, leaderless int
	}{{nettest.Ring, 0, 2}, {nettest.Bridge, 0, 2}, {nettest.Bridge, 2, 0}} {
		t.Run(fmt.Sprint(row.shape.Name, " led from ", row.leaderAt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, members := partitionFive(t, row.shape, row.leaderAt)
				l := members[row.leaderAt]
				term := l.reportedState().Term
				for i := 1; i <= 50; i++ {
					time.Sleep(DefaultElectionTimeout)
					elapsed.AtMost(t, 0, "a grant and a confirmation", func() {
						acquire(t, l.Replica, i)
						if err := l.confirm(term); err != nil {
							t.Fatalf("confirmation %d = %v, want nil", i, err)
						}
					})
				}
				leaderless := slices.DeleteFunc(members, func(n *node) bool { return n.raft.Leader() != "" })
				if len(leaderless) != row.leaderless {
					t.Errorf("%d members have no leader, want %d", len(leaderless), row.leaderless)
				}
				c.healAll()
			})
		})
	}
}

// TestRingStallsWithoutItsLeader shows a limit of Raft. Once the leader of a ring is down, the
// members with the latest entries reach no majority, and those that reach one lack the entries.
func TestRingStallsWithoutItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, members := partitionFive(t, nettest.Ring, 0)
		acquire(t, members[0].Replica, 1)
		cfg := c.stop(members[0])
		time.Sleep(50 * DefaultElectionTimeout)
		for id, n := range c.nodes {
			if n.reportedState().Leader {
				t.Fatalf("%s leads, want no leader", id)
			}
		}
		c.start(cfg)
		next := c.leader()
		acquire(t, next.Replica, 2)
		if got := countLocks(t, next.store); got != 3 {
			t.Errorf("%d locks after the restart, want 3", got)
		}
	})
}
