package stack

import (
	"math/bits"
	"slices"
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
	var replaced []string // leaders that had a reason to change
	reconnects := false
	for i, m := range t {
		for _, member := range group {
			syncTime = max(syncTime, m.syncTime(member))
		}
		isElecting := m.leader == "" && i == 0
		if (isElecting || m.mayReplaceLeader(group)) && !slices.Contains(replaced, m.leader) {
			replaced = append(replaced, m.leader)
		}
		reconnects = reconnects || m.has(client, forgotten)
	}
	pause := time.Duration(len(replaced)) * (time.Second + 4*syncTime)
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
