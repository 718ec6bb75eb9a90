package stack

import (
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// isKnownClientBug reports whether a loss that breaks the promise may come from the way in which the Go client
// chooses its connection. Nothing else is exempt. Delete each case with its bug, and this file with the last.
func isKnownClientBug(t timeline, l loss) bool {
	var silent []string // members that neither respond to the client nor refuse its connections
	isLeaderSilent, wasForgotten := false, false
	for _, m := range l.period(t) {
		for _, member := range append(slices.Clone(m.voters), m.changing) {
			isSilent := m.link(l.client, member) != memnet.Up || m.link(member, l.client) != memnet.Up || m.has(member, forgotten)
			if isSilent && !slices.Contains(silent, member) {
				silent = append(silent, member)
			}
			isLeaderSilent = isLeaderSilent || isSilent && member == m.leader
		}
		wasForgotten = wasForgotten || m.has(l.client, forgotten)
	}
	switch {
	case isLeaderSilent && l.ttl <= 5*time.Second: // no renewal follows the switch to another member
		return true
	case wasForgotten: // it tries each dead standby connection before it dials
		return true
	}
	return false
}
