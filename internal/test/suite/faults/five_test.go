//go:build full && linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/internal/test/kit/nettest"
	"github.com/distlock/distlock/internal/test/kit/process"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestFiveMembers runs the workloads and faults of TestFaults against five members. It adds ring
// and bridge partitions, during which the cluster must grant locks and members are replaced.
//
// A run without -explore replaces one member during one ring partition.
func TestFiveMembers(t *testing.T) {
	runExploration(t, func(t *testing.T, x *exploration) {
		g := process.NewGroupOf(t, 5, process.NewPartitions(t), "--run-async", "--snapshot-mib", "1", "--election-timeout", "500ms")
		if explore.Long() {
			g.UseSlowDisks()
		}
		servers, o := g.Start().Endpoints(), &overlaps{Group: g, counts: map[string]int{}}
		defer func() { t.Logf("during ring and bridge partitions: %v; times to a grant: %v", o.counts, o.grantTimes) }()
		x.add(startLinear(t, servers, x.seed))
		if !explore.Long() {
			x.inject(o.fault(nettest.Ring, true))
			return
		}
		referee := newReferee(t)
		crowds := startCrowds(t, servers, x.seed, referee)
		successors, nets := startSuccessors(t, servers)
		recalls, net := referee.startRecalls(servers, x.seed%2 == 1)
		x.add(successors, referee.grantsOf("rivals/0"), referee.grantsOf("rivals/1"), recalls, crowds.workload())
		for _, serverFaults := range [][]fault{o.faults(), groupFaults(g)} {
			x.injectAtRandom(serverFaults, diskFaults(g), crowds.faults(), networkFaults(servers, anyOf(nets...)), networkFaults(servers, anyOf(net)))
		}
	})
}

// overlaps injects partitions in which majorities overlap, and counts what happens during them.
type overlaps struct {
	*process.Group
	counts     map[string]int
	grantTimes []time.Duration
}

func (o *overlaps) faults() (list []fault) {
	for _, shape := range nettest.Shapes {
		list = append(list, o.fault(shape, false), o.fault(shape, true))
	}
	return list
}

// fault returns a partition of the given shape, with the members at random positions.
func (o *overlaps) fault(shape nettest.Shape, replaces bool) fault {
	name := shape.Name
	if replaces {
		name += " with a replacement"
	}
	return fault{name, func(r *rand.Rand, hold func()) {
		leader, members := o.Leader(), slices.Clone(o.Members)
		r.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
		var links []process.Link
		target := pick(r, o.Others(leader)...) // stays if the leader is the bridge, which reaches everyone
		nettest.Cuts(shape, members, func(from, to *process.Member) {
			links = append(links, process.Link{From: from.ID, To: to.ID})
			if from == leader {
				target = to
			}
		})
		o.Net.Set(true, links...)
		o.counts[shape.Name+" partitions"]++
		if slices.Contains(links, process.Link{From: leader.ID, To: target.ID}) {
			process.Await(o.T, target.ID+" to lose the leader", func() bool {
				s, err := target.Status()
				return err == nil && s.GetLeader() != leader.ID
			})
			o.counts[shape.Name+" leaders lost by a follower"]++
		}
		o.acquire(slices.Concat([]*process.Member{target}, o.Others(target)))
		hold()
		if replaces {
			o.replace(target, leader)
		}
		o.Net.Heal()
		o.AwaitVoters(leader, len(members)) // a bridge that is still a learner would leave no majority
	}}
}

// acquire waits until a new client, which tries the members in order, is granted a lock.
func (o *overlaps) acquire(members []*process.Member) {
	c := process.UntimedClient(o.T, (&process.Group{Members: members}).Endpoints()...)
	defer c.Close()
	ctx, cancel := context.WithTimeout(o.T.Context(), process.WaitLimit())
	defer cancel()
	began := time.Now()
	if _, err := c.Acquire(ctx, fmt.Sprint("overlaps/", len(o.grantTimes))); err != nil {
		o.T.Errorf("no grant during the partition: %v", err)
	}
	o.grantTimes = append(o.grantTimes, time.Since(began).Round(time.Millisecond))
}

// replace removes m and rejoins it with an empty directory. The new member can also reach the leader.
func (o *overlaps) replace(m, leader *process.Member) {
	cluster := pb.NewClusterServiceClient(leader.Connection())
	o.changeMembership("removals", func(ctx context.Context) bool {
		_, err := cluster.RemoveMember(ctx, &pb.RemoveMemberRequest{Id: m.ID})
		return err == nil
	})
	m.Kill()
	if err := os.RemoveAll(m.DataDir); err != nil {
		o.T.Error(err)
	}
	o.Net.Set(false, process.Link{From: m.ID, To: leader.ID}, process.Link{From: leader.ID, To: m.ID})
	o.Join(m, leader)
	o.changeMembership("promotions", func(context.Context) bool {
		s, _ := leader.Status() // m itself may still be replaying the configuration from before its removal
		return slices.ContainsFunc(s.GetMembers(), func(x *pb.Member) bool { return x.GetId() == m.ID && x.GetRole() == "voter" })
	})
}

// changeMembership waits until done, and counts the change if the partition still exists then. It
// heals the partition after 10 s, because a different leader may be unable to make the change.
func (o *overlaps) changeMembership(what string, done func(context.Context) bool) {
	began := time.Now()
	process.Await(o.T, what, func() bool {
		if time.Since(began) > 10*time.Second {
			o.Net.Heal()
		}
		ctx, cancel := context.WithTimeout(o.T.Context(), 5*time.Second)
		defer cancel()
		return done(ctx)
	})
	if o.Net.HasCuts() {
		o.counts[what]++
	}
}
