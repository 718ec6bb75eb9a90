package stack

import (
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// isKnownClientBug reports whether a loss that breaks the promise may come from the way in which the Go client
// chooses its connection. Nothing else is exempt. Delete each case with its bug, and this file with the last.
func isKnownClientBug(t timeline, l loss) bool {
	isLeaderSilent, wasForgotten := false, false
	for _, m := range l.period(t) {
		reaches := func(host string) bool {
			return m.link(m.leader, host) == memnet.Up && m.link(host, m.leader) == memnet.Up
		}
		reached := slices.DeleteFunc(slices.Clone(m.voters), func(member string) bool { return !reaches(member) })
		isCutOff := !reaches(l.client) || len(reached) <= len(m.voters)/2
		isLeaderSilent = isLeaderSilent || isCutOff || m.has(m.leader, forgotten)
		wasForgotten = wasForgotten || m.has(l.client, forgotten)
	}
	switch {
	case isLeaderSilent && l.ttl <= 5*time.Second: // it reaches the next leader too late
		return true
	case wasForgotten: // it tries each dead standby connection before it dials
		return true
	}
	return false
}
