package simulation

import (
	"testing"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/explore"
	"github.com/distlock/distlock/lease/machine"
)

// TestNoContenderStarves passes one lock among many contenders, some of them shared, that
// request it again after every release. The number of grants between two grants to the same
// contender must never exceed the number of contenders.
func TestNoContenderStarves(t *testing.T) {
	const contenders = 40
	handOffs := 50_000
	if explore.Long() {
		handOffs = 1_000_000
	}
	m := machine.New(0)
	var leases []machine.LeaseID
	for range contenders {
		leases = append(leases, m.Apply(machine.Batch{Commands: []machine.Command{&machine.GrantLease{TTL: 1e9}}}).Results[0].Lease)
	}
	request := make([]machine.RequestID, contenders)
	acquire := func(who int) machine.Command {
		request[who]++
		c := &machine.Acquire{Lease: leases[who], Request: request[who], LowestOpen: request[who], Names: []string{"hot"}, Mode: machine.Exclusive, Wait: true}
		if who%5 == 0 {
			c.Mode = machine.Shared
		}
		return c
	}
	contenderOf := map[machine.LeaseID]int{}
	for i, l := range leases {
		contenderOf[l] = i
	}
	type grant struct {
		who   int
		token fence.Token
	}
	var holders []grant
	last := make([]int, contenders)
	granted, most := 0, 0
	recordGrants := func(out machine.Outcome) {
		for _, e := range out.Events {
			if e.Kind != machine.EventGranted {
				continue
			}
			granted++
			who := contenderOf[e.Lease]
			if gap := granted - last[who]; granted > 2*contenders {
				most = max(most, gap)
			}
			last[who] = granted
			holders = append(holders, grant{who, e.Token})
		}
	}
	for who := range contenders {
		recordGrants(m.Apply(machine.Batch{Commands: []machine.Command{acquire(who)}}))
	}
	for granted < handOffs {
		if len(holders) == 0 {
			t.Fatalf("the lock has no holder after %d grants", granted)
		}
		g := holders[0]
		holders = holders[1:]
		recordGrants(m.Apply(machine.Batch{Commands: []machine.Command{&machine.Release{Lease: leases[g.who], Token: g.token}, acquire(g.who)}}))
	}
	for who, at := range last {
		if granted-at > contenders {
			t.Errorf("I6: contender %d last got the lock at grant %d of %d", who, at, granted)
		}
	}
	if most > contenders {
		t.Errorf("I6: a contender waited for %d grants, among %d contenders", most, contenders)
	}
	t.Logf("%d hand-offs among %d contenders, the longest wait was %d grants", granted, contenders, most)
}
