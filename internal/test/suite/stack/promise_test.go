package stack

import (
	"math/bits"
	"slices"
	"testing"
	"time"
)

// loss describes a holder that has lost its lock.
type loss struct {
	client  string
	ttl     time.Duration
	renewed time.Duration // when it sent its last acknowledged renewal
	at      time.Duration
}

// aftermath is how long a fault that has ended may still have an effect, such as an election.
const aftermath = 3 * time.Second

// period returns the moments that can have caused the loss.
func (l loss) period(t timeline) timeline { return t.during(l.renewed-aftermath, l.at) }

// isPromised reports whether the manual promises that the holder keeps its lock; see "Healthy holders keep their
// locks" in docs/semantics.md. It does if one majority runs and is connected throughout, to each other and to the
// client, and if the faults justify no pause of renewals beyond "nearly half" of the TTL.
func isPromised(t timeline, l loss) bool {
	period := l.period(t)
	return slices.ContainsFunc(period.connectedMajorities(l.client), func(group []string) bool {
		return period.justifiedPause(group, l.client) <= l.ttl*45/100
	})
}

func (t timeline) connectedMajorities(client string) [][]string {
	return slices.DeleteFunc(subsets(t[0].voters), func(group []string) bool { return !t.isConnectedMajority(group, client) })
}

func (t timeline) isConnectedMajority(group []string, client string) bool {
	for _, m := range t {
		if len(group) < m.majority() {
			return false
		}
		for _, a := range group {
			isCutOff := slices.ContainsFunc(group, func(b string) bool { return !m.connects(a, b) })
			if isCutOff || !m.connects(a, client) || !slices.Contains(m.voters, a) {
				return false
			}
		}
	}
	return true
}

// justifiedPause returns how long renewals may pause while a majority is connected. They need no disk, so its
// disks count only if the leader changes, or if the client has to find another connection and renews late.
func (t timeline) justifiedPause(group []string, client string) time.Duration {
	var syncTime time.Duration
	changes := 0 // terms of leadership that had a reason to end; a member that is elected again counts again
	isCounted, reconnects := false, false
	for i, m := range t {
		for _, member := range group {
			syncTime = max(syncTime, m.syncTime(member))
		}
		if i > 0 && m.leader != t[i-1].leader {
			isCounted = false
		}
		isElecting := m.leader == "" && i == 0
		if (isElecting || m.mayReplaceLeader(group)) && !isCounted {
			changes++
			isCounted = true
		}
		// A member's forgotten connections include those of its clients.
		reconnects = reconnects || m.has(client, forgotten) || m.has(m.leader, forgotten)
	}
	pause := time.Duration(changes) * (time.Second + 4*syncTime)
	if reconnects {
		pause += time.Second + syncTime
	}
	return pause
}

// mayReplaceLeader reports whether a fault or an operator gives the cluster a reason to change its leader.
func (m moment) mayReplaceLeader(group []string) bool {
	if m.leader == "" {
		return false
	}
	isTransferring := slices.ContainsFunc(m.faults, func(f fault) bool { return f.kind == transfer })
	wasDisconnected := slices.ContainsFunc(group, func(member string) bool { return m.has(member, forgotten) })
	faster := 0
	for _, member := range append(slices.Clone(m.voters), m.changing) {
		if member != "" && !m.isDown(member) && m.syncTime(member) < m.syncTime(m.leader) {
			faster++
		}
	}
	return !slices.Contains(group, m.leader) || isTransferring || wasDisconnected || faster > len(m.voters)/2
}

func subsets(list []string) (all [][]string) {
	for mask := uint(1); mask < 1<<len(list); mask++ {
		var subset []string
		for rest := mask; rest != 0; rest &= rest - 1 {
			subset = append(subset, list[bits.TrailingZeros(rest)])
		}
		all = append(all, subset)
	}
	return all
}

func TestPromise(t *testing.T) {
	const s = time.Second
	disks := func(n1, n2, n3 time.Duration) fault {
		return fault{kind: unevenDisks, syncs: map[string]time.Duration{"n1": n1, "n2": n2, "n3": n3}}
	}
	kill := func(member string) fault { return fault{kind: killed, host: member} }
	cut := func(links ...link) fault { return fault{kind: partition, cuts: links} }
	at := func(when time.Duration, leader string, faults ...fault) moment {
		return moment{at: when, leader: leader, faults: faults, voters: []string{"n1", "n2", "n3"}}
	}
	forget := fault{kind: forgotten, host: "n1"}
	joining := func(m moment) moment {
		m.changing = "n4"
		return m
	}
	// n1 leads at first, and the last acknowledged renewal is sent at 10 s.
	for name, row := range map[string]struct {
		changes  timeline
		ttl      time.Duration
		promised bool
	}{
		"no fault":                {nil, 5 * s, true},
		"all disks hang":          {timeline{at(11*s, "n1", disks(hangs, hangs, hangs))}, 5 * s, true},
		"the leader's disk hangs": {timeline{at(11*s, "n1", disks(hangs, 0, 0))}, 5 * s, true},
		"a member with a hung disk makes the majority": {timeline{at(1*s, "n2", disks(hangs, 0, 0)), at(11*s, "n2", disks(hangs, 0, 0), kill("n3"))}, 5 * s, true},
		"the leader changes without a reason":          {timeline{at(11*s, "n2", disks(hangs, hangs, hangs))}, 5 * s, true},
		"the leader dies":                              {timeline{at(11*s, "", kill("n1"))}, 5 * s, true},
		"the leader dies, syncs take 0.8 s, TTL 10 s":  {timeline{at(11*s, "", kill("n1"), disks(0, slowSync, slowSync))}, 10 * s, true},
		"the leader dies, syncs take 0.8 s, TTL 5 s":   {timeline{at(11*s, "", kill("n1"), disks(0, slowSync, slowSync))}, 5 * s, false},
		"the leader dies, another disk hangs":          {timeline{at(11*s, "", kill("n1"), disks(0, hangs, 0))}, 30 * s, false},
		"disks hang during a transfer":                 {timeline{at(11*s, "n1", fault{kind: transfer, host: "n2"}, disks(hangs, hangs, hangs))}, 30 * s, false},
		"the leader's connections are forgotten":       {timeline{at(11*s, "n1", forget), at(12*s, ""), at(13*s, "n1")}, 5 * s, true},
		"they are forgotten again in its next term":    {timeline{at(11*s, "n1", forget), at(12*s, ""), at(13*s, "n1", forget)}, 5 * s, false},
		"two members die":                              {timeline{at(11*s, "n1", kill("n2"), kill("n3"))}, 30 * s, false},
		"two members were down long before":            {timeline{at(1*s, "n1", kill("n2"), kill("n3")), at(2*s, "n1")}, 5 * s, true},
		"a member dies while another joins":            {timeline{joining(at(11*s, "n1", kill("n2")))}, 30 * s, false},
		"the leader is cut off in one direction":       {timeline{at(11*s, "n1", cut(link{"n1", "n2"}, link{"n1", "n3"}))}, 10 * s, true},
		"the client does not reach the leader":         {timeline{at(11*s, "n1", cut(link{"holder", "n1"}))}, 10 * s, true},
		"the client reaches only one member":           {timeline{at(11*s, "n1", cut(link{"holder", "n1"}, link{"n2", "holder"}))}, 30 * s, false},
	} {
		faults := append(timeline{at(0, "n1")}, row.changes...)
		if got := isPromised(faults, loss{client: "holder", ttl: row.ttl, renewed: 10 * s, at: 10*s + row.ttl*5/6}); got != row.promised {
			t.Errorf("%s: isPromised = %v, want %v", name, got, row.promised)
		}
	}
}
