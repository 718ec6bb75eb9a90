package stack

import (
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// isKnownClientBug reports whether a loss that breaks the promise may come from the way in which the Go client
// chooses its connection. Nothing else is exempt. Delete each case with its bug, and this file with the last.
func isKnownClientBug(t timeline, l loss) bool {
	period := l.period(t)
	ever := func(condition func(moment) bool) bool { return slices.ContainsFunc(period, condition) }
	isLeaderSilent := ever(func(m moment) bool {
		isIsolated := len(m.silentVoters(m.leader)) > len(m.voters)/2
		return isIsolated || slices.Contains(m.silentVoters(l.client), m.leader) || m.has(m.leader, forgotten)
	})
	isFollowerSilent := ever(func(m moment) bool {
		return slices.ContainsFunc(m.silentVoters(l.client), func(member string) bool { return member != period[0].leader })
	})
	// The client needs 15 s to notice that an idle connection was forgotten.
	isStandbyDead := slices.ContainsFunc(t.during(l.renewed-15*time.Second, l.at), func(m moment) bool {
		return slices.ContainsFunc(m.voters, func(member string) bool { return member != m.leader && m.has(member, forgotten) })
	})
	losesLeader := ever(func(m moment) bool {
		return m.leader != period[0].leader || slices.Contains(m.silentVoters(l.client), m.leader)
	})
	switch {
	case isLeaderSilent && l.ttl <= 5*time.Second: // it reaches the next leader too late
		return true
	case (isFollowerSilent || isStandbyDead) && losesLeader: // it waits too long for a standby that is silent
		return true
	}
	return ever(func(m moment) bool { return m.has(l.client, forgotten) }) // it tries each dead standby before it dials
}

// silentVoters returns the voters that neither respond to a host nor refuse its connections.
func (m moment) silentVoters(host string) []string {
	return slices.DeleteFunc(slices.Clone(m.voters), func(member string) bool {
		return m.link(host, member) == memnet.Up && m.link(member, host) == memnet.Up
	})
}
