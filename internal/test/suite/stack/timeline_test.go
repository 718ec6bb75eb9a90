package stack

import (
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

type kind string

const (
	slowDisk     kind = "slow disk"
	hungDisk     kind = "hung disk"
	unevenDisks  kind = "uneven disks"
	allDisks     kind = "all disks stall"
	powerCut     kind = "power cut"
	blackout     kind = "blackout" // a power cut of every member
	killed       kind = "kill"
	stopped      kind = "stop" // as by SIGTERM
	paused       kind = "pause"
	hostStall    kind = "stalled host"     // a hung disk and a pause, which end separately
	partition    kind = "partition"        // between members
	clientCut    kind = "client partition" // between a client and members
	lossy        kind = "packet loss"      // between members, or between a client and members
	reset        kind = "reset connections"
	forgotten    kind = "forgotten connections"
	transfer     kind = "transfer"
	newMembers   kind = "membership change"
	lateSnapshot kind = "late snapshot" // the packets of a snapshot are lost until its sender has given up
)

const (
	fastSync = time.Millisecond
	slowSync = 800 * time.Millisecond // the slowest with which the manual promises a timely failover
	hangs    = time.Hour
)

// fault is one fault, which does not change once it has begun.
type fault struct {
	kind  kind
	host  string                   // "" for a fault of disks or links
	syncs map[string]time.Duration // by member
	cuts  []link
	began time.Duration
	until time.Duration
}

type link struct{ from, to string }

func (l link) String() string { return l.from + ">" + l.to }

func (f fault) String() string {
	switch {
	case f.syncs != nil:
		return fmt.Sprintf("%s %v", f.kind, f.syncs)
	case f.cuts != nil:
		return fmt.Sprintf("%s %v", f.kind, f.cuts)
	}
	return fmt.Sprintf("%s %s", f.kind, f.host)
}

// moment is the state of the world from one change to the next.
type moment struct {
	at       time.Duration
	faults   []fault
	leader   string   // of the highest term that has one; "" for none
	term     uint64   // the highest that a member has reached
	voters   []string // without changing
	changing string   // a member that is being added or removed, and so may be a voter
}

// timeline is in order of time.
type timeline []moment

func (m moment) with(f fault) moment {
	m.faults = append(slices.Clone(m.faults), f)
	return m
}

func (m moment) has(host string, kinds ...kind) bool {
	return slices.ContainsFunc(m.faults, func(f fault) bool { return f.host == host && slices.Contains(kinds, f.kind) })
}

func (m moment) isDown(member string) bool { return m.has(member, powerCut, killed, stopped) }

func (m moment) syncTime(member string) time.Duration {
	slowest := fastSync
	for _, f := range m.faults {
		slowest = max(slowest, f.syncs[member])
	}
	return slowest
}

func (m moment) link(from, to string) memnet.Link {
	if to == deletedHost {
		return memnet.Down
	}
	state := memnet.Up
	for _, f := range m.faults {
		atEitherEnd := f.host == from || f.host == to
		isCut := slices.Contains(f.cuts, link{from, to})
		switch {
		case isCut && f.kind == lossy:
			state = max(state, memnet.Lossy)
		case isCut, f.kind == powerCut && atEitherEnd:
			return memnet.Down
		case f.kind == paused && atEitherEnd:
			state = memnet.Stalled
		}
	}
	return state
}

// connects reports whether two hosts run and reach each other without packet loss.
func (m moment) connects(a, b string) bool {
	isUp := func(host string) bool { return !m.isDown(host) && !m.has(host, forgotten, lateSnapshot) }
	return isUp(a) && isUp(b) && m.link(a, b) == memnet.Up && m.link(b, a) == memnet.Up
}

// members returns the voters and the changing member.
func (m moment) members() []string {
	if m.changing == "" {
		return m.voters
	}
	return append(slices.Clone(m.voters), m.changing)
}

// isMajority reports whether a group is a majority both with and without the changing member.
func (m moment) isMajority(group []string) bool {
	return isMajorityOf(m.voters, group) && isMajorityOf(m.members(), group)
}

func isMajorityOf(voters, group []string) bool {
	count := 0
	for _, name := range group {
		if slices.Contains(voters, name) {
			count++
		}
	}
	return count > len(voters)/2
}

// isConnectedMajority reports whether a group is a majority that is connected, to each other and to the client.
func (m moment) isConnectedMajority(group []string, client string) bool {
	for _, a := range group {
		isCutOff := slices.ContainsFunc(group, func(b string) bool { return !m.connects(a, b) })
		if isCutOff || !m.connects(a, client) {
			return false
		}
	}
	return m.isMajority(group)
}

// during returns the moments that overlap a period.
func (t timeline) during(from, to time.Duration) timeline {
	for len(t) > 1 && t[1].at <= from {
		t = t[1:]
	}
	for len(t) > 1 && t[len(t)-1].at >= to {
		t = t[:len(t)-1]
	}
	return t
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
