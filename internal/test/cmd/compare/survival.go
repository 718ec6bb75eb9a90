package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// scenario is one fault of the survival comparison.
type scenario struct {
	id, title string
	network   network
	// inject causes the fault, and returns once nothing more will be done to the cluster.
	inject func(ctx context.Context, t *testbed) error
	// lateRenewal delays each holder's last renewal before the fault. The relays do not know a holder's TTL, so each TTL gets its own cluster.
	lateRenewal bool
	// crowd puts all holders of a language on one client. Each language gets its own cluster.
	crowd bool
}

var scenarios = []scenario{
	{id: "kill", title: "The leader is killed", inject: onLeader(killLeader)},
	{id: "freeze", title: "The leader freezes", inject: onLeader(freezeLeader)},
	{id: "cut", title: "The leader is cut off from the other members", network: relayedPeers, inject: cutOffLeader},
	{id: "late", title: "A renewal is late, and then the leader freezes", network: relayedClients, inject: onLeader(freezeLeader), lateRenewal: true},
	{id: "rolling", title: "The members are restarted one at a time", inject: restartLeaderFirst},
	{id: "forget", title: "A firewall forgets the client's connections", network: relayedClients, inject: forgetConnections},
	{id: "quick-follower", title: "Behind HAProxy with quick checks, a follower freezes", network: balancedQuickChecks, inject: freezeFollower},
	{id: "quick-leader", title: "Behind HAProxy with quick checks, the leader freezes", network: balancedQuickChecks, inject: onLeader(freezeLeader)},
	{id: "haproxy-follower", title: "Behind HAProxy with default checks, a follower freezes", network: balanced, inject: freezeFollower},
	{id: "haproxy-leader", title: "Behind HAProxy with default checks, the leader freezes", network: balanced, inject: onLeader(freezeLeader)},
	{id: "crowd", title: "The leader is killed while one client holds many locks", inject: onLeader(killLeader), crowd: true},
}

func scenarioIDs() (list []string) {
	for _, s := range scenarios {
		list = append(list, s.id)
	}
	return list
}

func onLeader(inject func(context.Context, *cluster, int)) func(context.Context, *testbed) error {
	return func(ctx context.Context, t *testbed) error {
		inject(ctx, t.cluster, t.leaderIndex)
		return nil
	}
}

func freezeFollower(ctx context.Context, t *testbed) error {
	freezeLeader(ctx, t.cluster, t.fromLeader(1))
	return nil
}

// cutOffLeader drops the leader's peer traffic in both directions. Clients still reach it. It fails unless another member takes over.
func cutOffLeader(ctx context.Context, t *testbed) error {
	leader := fmt.Sprint("n", t.members[t.leaderIndex].id)
	for i, r := range t.relays {
		if i == t.leaderIndex {
			r.block("")
		} else {
			r.block(`"nodeId":"` + leader) // a member names itself in its handshake
		}
	}
	return waitUntil(ctx, func(ctx context.Context) error {
		status, err := t.server.status(ctx, t.addresses()[t.fromLeader(1)])
		if status.Leader == "" || status.Leader == leader {
			return errors.Join(errors.New("no other member has become the leader"), err)
		}
		return nil
	}, t.processes...)
}

func restartLeaderFirst(ctx context.Context, t *testbed) error {
	for i := range t.members {
		if err := t.restartGracefully(ctx, t.fromLeader(i)); err != nil {
			return err
		}
	}
	return nil
}

func forgetConnections(_ context.Context, t *testbed) error {
	for _, r := range t.relays {
		r.forget()
	}
	return nil
}

// delayRenewals delays the renewals that are due about a third of the TTL before the fault, by a fifth of the TTL.
// It fails if the relays recognize fewer renewals than there are holders.
func delayRenewals(ctx context.Context, t *testbed, strike time.Time, ttl time.Duration, holders int) error {
	due := strike.Add(strikeLead - ttl/3)
	sleep(ctx, time.Until(due.Add(-ttl/8)))
	for _, r := range t.relays {
		r.delayRenewals(ttl/5, due.Add(ttl/5))
	}
	sleep(ctx, time.Until(due.Add(ttl/5)))
	delayed := 0
	for _, r := range t.relays {
		delayed += r.delayedRenewals()
	}
	if delayed < holders {
		return fmt.Errorf("delayed the renewals of only %d of %d holders; if the protocol has changed, update splitRenewal", delayed, holders)
	}
	return nil
}
