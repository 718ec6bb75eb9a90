package lease

import (
	"cmp"
	"time"

	"github.com/distlock/distlock/lease/machine"
)

// The machine records the TTLs that a restore's grace period must cover. It counts their age in
// Forget commands, and records a TTL only at the grant. The leader makes up for both.

const (
	// agingBatch is how many periods of forgetEvery a leader without old tombstones covers with one write.
	agingBatch = 10

	// recordingRequest identifies the lease that the leader grants and ends only to record its TTL.
	recordingRequest = machine.AnonymousRequest | 1
)

// ageTTLs runs every forgetEvery, and proposes one Forget for each run while a recorded TTL is
// longer than all live ones. It always proposes tombstones, unless that is nil.
func (l *loop) ageTTLs(tombstones *machine.Forget) {
	l.expiry.periods++
	if tombstones == nil && l.expiry.periods < agingBatch {
		return
	}
	var recorded machine.RecordedTTLs
	var records bool
	l.m.store.Read(func(s *machine.Machine) { recorded, records = s.RecordedTTLs() })
	// Time that passed before a rotation must not count toward the next one.
	forgets := min(l.expiry.periods, recorded.ForgetsLeft)
	rotates := forgets == recorded.ForgetsLeft
	l.expiry.periods = 0

	// A busy leader scans its leases only at a rotation, and once more for the grants that were in flight.
	var live machine.Duration
	if records && (tombstones == nil || rotates || recorded.Forgets == 0) {
		live = l.longestLiveTTL()
	}
	if tombstones != nil || max(recorded.Recent, recorded.Earlier) > live {
		for range forgets {
			l.enqueue(&call{cmd: cmp.Or(tombstones, &machine.Forget{})})
		}
		if rotates {
			recorded.Recent = 0
		}
	}
	if live > recorded.Recent {
		l.enqueue(&call{cmd: &machine.GrantLease{Request: recordingRequest, TTL: live, Owner: "distlock"}})
	}
}

func (l *loop) longestLiveTTL() machine.Duration {
	var longest time.Duration
	for _, t := range l.leases {
		longest = max(longest, t.span)
	}
	return machine.Duration(longest)
}

// recordsTTL reports whether the call grants the lease of recordingRequest.
func (c *call) recordsTTL() bool {
	grant, ok := c.cmd.(*machine.GrantLease)
	return ok && grant.Request == recordingRequest
}

// endRecording ends the lease of recordingRequest. An id of 0 means that there is none.
func (l *loop) endRecording(id ID) {
	if id != 0 && l.leading {
		l.enqueue(&call{cmd: &machine.AbandonAll{Lease: id, EndLease: true}})
	}
}
