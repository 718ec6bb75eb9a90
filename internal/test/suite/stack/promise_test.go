package stack

import (
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// loss describes a holder whose deadline has passed.
type loss struct {
	client  string
	ttl     time.Duration
	renewed time.Duration // when it sent its last acknowledged renewal
	isRun   bool          // the deadline is the earlier one, at which distlock run stops its command
}

func (l loss) deadline() time.Duration {
	if l.isRun {
		return l.renewed + l.ttl*7/12
	}
	return l.renewed + l.ttl*5/6
}

// isPromised reports whether the manual promises that the holder keeps its lock; see "Healthy holders keep their
// locks" in docs/semantics.md. It does if, for some majority, the faults justify no pause of renewals beyond
// "nearly half" of the TTL. For distlock run it is a quarter, less the time to leave a silent connection.
func isPromised(t timeline, l loss) bool {
	survives := l.ttl * 45 / 100
	if l.isRun {
		survives = l.ttl/4 - min(l.ttl/8, detectTime)
	}
	return slices.ContainsFunc(subsets(t[len(t)-1].voters), func(group []string) bool { return t.justifiedPause(group, l) <= survives })
}

// isLossy reports whether a group depends on a link that loses packets, but too few for anyone to give up on it.
// distlock run also has no time to leave a follower that forwards its renewal over such a link.
func (m moment) isLossy(group []string, l loss) bool {
	return slices.ContainsFunc(m.faults, func(f fault) bool {
		slowsLeader := f.hits(m.leader) && (l.isRun || !slices.Contains(group, m.leader))
		return f.kind == lossy && (slowsLeader || f.hits(l.client))
	})
}

// hasLossyLink reports whether packets get lost between a member and another one.
func (m moment) hasLossyLink(member string) bool {
	return slices.ContainsFunc(m.voters, func(other string) bool {
		return m.link(member, other) == memnet.Lossy || m.link(other, member) == memnet.Lossy
	})
}

// isConnectedMajority reports whether a majority runs and is connected, to each other and to the client.
func (m moment) isConnectedMajority(group []string, client string) bool {
	for _, a := range group {
		isCutOff := slices.ContainsFunc(group, func(b string) bool { return !m.connects(a, b) })
		if isCutOff || !m.connects(a, client) || !slices.Contains(m.voters, a) {
			return false
		}
	}
	return len(group) >= m.majority()
}

const (
	// reconnectTime is how long members and clients may need to find each other after an outage.
	reconnectTime = 2 * time.Second
	// detectTime is how long it takes to give up on a silent leader or connection.
	detectTime = time.Second
	// stuckTransferTime is how long Raft rejects changes if the target of a transfer falls silent.
	stuckTransferTime = 4 * time.Second
	// aftermath is how long after a pause the cluster may still be busy with it. That justifies no pause by itself.
	aftermath     = 3 * time.Second
	electionSyncs = 4
	// lateSyncs is what a late renewal waits for: the write of its lease's mark, and the write that clears it.
	lateSyncs = 2
)

// pause is what renewals may still have to wait for: first some time, and then some syncs.
type pause struct {
	time    time.Duration
	syncs   float64
	ended   time.Duration // when it was last in progress
	slowest time.Duration // the longest sync time that it has had to accept
}

func (p *pause) extendTo(d time.Duration, syncs float64) {
	p.time, p.syncs = max(p.time, d), max(p.syncs, syncs)
}

// pass lets a moment pass, and returns when the pause ended.
func (p *pause) pass(m moment, to time.Duration, group []string, client string) time.Duration {
	from, syncTime := m.at, m.electionSyncTime(client)
	if p.syncs < 0.01 {
		p.syncs, p.slowest = 0, 0
	} else {
		p.slowest = max(p.slowest, syncTime)
	}
	// An election may use a slow disk of the group, or one that was needed when it began, unless that counts as hung.
	slow := max(m.slowestSync(group), min(p.slowest, m.slowestSync(m.voters)))
	syncTime = max(syncTime, min(slow, detectTime))
	if m.isDown(m.leader) && syncTime > slowSync { // a leader that was told to stop waits for its disk, and then exits
		p.ended = to
		return to
	}
	waited := min(p.time, to-from)
	synced := min(time.Duration(p.syncs*float64(syncTime)), to-from-waited)
	p.time, p.syncs = p.time-waited, p.syncs-float64(synced)/float64(syncTime)
	if waited+synced > time.Microsecond {
		p.ended = from + waited + synced
	}
	return from + waited + synced
}

// justifiedPause returns for how much of the time before a loss the faults keep a group from renewing leases.
func (t timeline) justifiedPause(group []string, l loss) (total time.Duration) {
	p := pause{ended: -hangs}
	for i := 1; i < len(t) && t[i].at < l.deadline(); i++ {
		end := l.deadline()
		if i+1 < len(t) {
			end = min(end, t[i+1].at)
		}
		m := t[i]
		paused := end
		if m.isConnectedMajority(group, l.client) && !m.isLossy(group, l) {
			t[:i+1].justify(&p, group, l)
			paused = p.pass(m, end, group, l.client)
		} else {
			p.extendTo(reconnectTime+detectTime, electionSyncs+lateSyncs)
			p.ended = end
		}
		total += max(paused-max(m.at, l.renewed), 0)
		mayHandOver := m.isTransferring() || (m.leader != "" && m.hasMuchSlowerDisk(m.leader))
		if i+1 < len(t) && mayHandOver && t[i+1].term != m.term { // renewals pause before the term ends
			total += max(end-max(paused, end-detectTime, l.renewed), 0)
		}
		if total > 0 && m.leader != t[i-1].leader && m.hasLossyLink(m.leader) { // a follower may forward the renewal over that link
			total += detectTime
		}
	}
	return total
}

// justify extends a pause for what has changed at the last moment. Renewals need no disk, so disks count only
// if the leader changes, or if the client renews late. An election counts only if a fault gave a reason for it.
func (t timeline) justify(p *pause, group []string, l loss) {
	m, before := t[len(t)-1], t[len(t)-2]
	isRecent := m.at < p.ended+aftermath
	if len(m.faults) > len(before.faults) {
		f := m.faults[len(m.faults)-1]
		delay, syncs := m.delayBy(f, group, l)
		if f.kind == forgotten && delay > 0 { // the search for a connection comes on top of an election
			delay += min(p.time, detectTime)
		}
		hitsFollower := f.host != m.leader && slices.Contains(m.voters, f.host)
		if f.kind == forgotten && hitsFollower && p.ended > l.renewed { // it may be forwarding the renewal, and gets time for that
			delay = max(delay, l.ttl/3)
		}
		p.extendTo(delay, syncs)
	}
	slowsDown := slices.ContainsFunc(group, func(member string) bool { return m.syncTime(member) > before.syncTime(member) })
	mayBeMarked := p.ended > l.renewed // then its next renewal waits for the disks
	mayBeLeaving := m.isTransferring() || (before.leader != "" && before.mayReplace(before.leader, group))
	if slowsDown && (isRecent || mayBeMarked || mayBeLeaving) {
		p.extendTo(0, electionSyncs)
	}
	termEnds := before.leader != "" && (m.leader != before.leader || m.term != before.term)
	if termEnds && t.hadRecently(func(m moment) bool { return m.mayReplace(before.leader, group) }) {
		p.extendTo(0, electionSyncs)
		if !isRecent || m.leader == "" {
			p.extendTo(detectTime, 0)
		}
	}
}

// delayBy returns the time and the syncs that a new fault may cost, apart from an election.
func (m moment) delayBy(f fault, group []string, l loss) (time.Duration, float64) {
	switch {
	case m.blocksTransfer(f):
		return stuckTransferTime, lateSyncs
	case f.kind == transfer:
		return detectTime, 0
	case f.kind == forgotten, f.kind == reset: // a member's connections include those of its clients
		if f.hits(m.leader) || f.hits(l.client) || slices.Contains(group, f.host) {
			return detectTime, lateSyncs
		}
	case m.leader != "" && !slices.Contains(group, m.leader) && slices.ContainsFunc(m.voters, f.hits): // the leader may lose its majority
		return detectTime, lateSyncs
	case f.hits(m.leader) && l.isRun: // a follower that forwards the renewal loses the leader, and waits for the next
		return 2 * detectTime, lateSyncs
	}
	return 0, 0
}

// blocksTransfer reports whether a new fault can leave a transfer waiting for its target. One that is cut off beforehand is refused.
func (m moment) blocksTransfer(f fault) bool {
	if f.kind == transfer {
		return max(m.link(m.leader, f.host), m.link(f.host, m.leader)) == memnet.Lossy
	}
	return slices.ContainsFunc(m.faults, func(t fault) bool {
		return t.kind == transfer && t.host != m.leader && f.hits(t.host) && !m.connects(m.leader, t.host)
	})
}

func (t timeline) hadRecently(condition func(moment) bool) bool {
	for i := len(t) - 1; i >= 0; i-- {
		if condition(t[i]) {
			return true
		}
		if t[i].at < t[len(t)-1].at-aftermath {
			break
		}
	}
	return false
}

func (m moment) slowestSync(group []string) (slowest time.Duration) {
	for _, member := range group {
		slowest = max(slowest, m.syncTime(member))
	}
	return slowest
}

// electionSyncTime returns the sync time of the fastest connected majority, or of a slower successor that an operator has named.
func (m moment) electionSyncTime(client string) time.Duration {
	fastest := hangs
	for _, group := range subsets(m.voters) {
		if m.isConnectedMajority(group, client) {
			fastest = min(fastest, m.slowestSync(group))
		}
	}
	for _, f := range m.faults {
		if f.kind == transfer {
			fastest = max(fastest, m.syncTime(f.host))
		}
	}
	return fastest
}

func (m moment) isTransferring() bool {
	return slices.ContainsFunc(m.faults, func(f fault) bool { return f.kind == transfer })
}

// mayReplace reports whether a fault or an operator gives the cluster a reason to replace a leader.
func (m moment) mayReplace(leader string, group []string) bool {
	wasDisconnected := slices.ContainsFunc(group, func(member string) bool { return m.has(member, forgotten) })
	isInGroup := slices.Contains(group, leader) && m.isConnectedMajority(group, leader)
	return !isInGroup || m.isTransferring() || wasDisconnected || m.hasMuchSlowerDisk(leader)
}

// hasMuchSlowerDisk reports whether a majority has much faster disks, so that a leader transfers its role unasked.
func (m moment) hasMuchSlowerDisk(leader string) bool {
	muchFaster := 0
	for _, member := range append(slices.Clone(m.voters), m.changing) {
		if member != "" && !m.isDown(member) && 2*m.syncTime(member) < m.syncTime(leader) {
			muchFaster++
		}
	}
	return muchFaster > len(m.voters)/2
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
	forgottenInTurn := timeline{at(11*s, "n1", forget), at(11*s, "n1"), at(12*s, "n1", fault{kind: forgotten, host: "n2"})}
	lossyLink := fault{kind: lossy, cuts: []link{{"n1", "n2"}, {"n2", "n1"}}}
	reelectedOverLossyLink := timeline{at(1*s, "n1", lossyLink), at(11*s, "n1", lossyLink, forget), at(12*s, "", lossyLink), at(13*s, "n1", lossyLink)}
	joining := func(m moment) moment {
		m.changing = "n4"
		return m
	}
	elected := func(m moment) moment {
		m.term = 1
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
		"the leader is lost without a reason":          {timeline{at(9*s, "", disks(hangs, hangs, hangs))}, 30 * s, true},
		"a transfer is refused while all disks hang": {timeline{
			at(5*s, "n1", disks(hangs, hangs, hangs)), at(11*s, "n1", disks(hangs, hangs, hangs), fault{kind: transfer, host: "n2"}),
		}, 5 * s, true},
		"a member returns just before the leader dies": {timeline{at(1*s, "n1", kill("n3")), at(9*s, "n1"), at(11*s, "", kill("n1"))}, 30 * s, true},
		"the leader dies": {timeline{at(11*s, "", kill("n1"))}, 5 * s, true},
		"the leader dies, syncs take 0.8 s, TTL 10 s": {timeline{at(11*s, "", kill("n1"), disks(0, slowSync, slowSync))}, 10 * s, true},
		"the leader dies, syncs take 0.8 s, TTL 5 s":  {timeline{at(11*s, "", kill("n1"), disks(0, slowSync, slowSync))}, 5 * s, false},
		"the leader dies, another disk hangs":         {timeline{at(11*s, "", kill("n1"), disks(0, hangs, 0))}, 30 * s, false},
		"disks hang during a transfer": {timeline{
			elected(at(11*s, "n1", fault{kind: transfer, host: "n2"}, disks(hangs, hangs, hangs))),
		}, 30 * s, false},
		"the leader's connections are forgotten":    {timeline{at(11*s, "n1", forget), at(12*s, ""), at(13*s, "n1")}, 5 * s, true},
		"they are forgotten again in its next term": {timeline{at(11*s, "n1", forget), at(12*s, ""), at(13*s, "n1", forget)}, 5 * s, false},
		"a follower's are forgotten next, TTL 5 s":  {forgottenInTurn, 5 * s, false},
		"a follower's are forgotten next, TTL 10 s": {forgottenInTurn, 10 * s, true},
		"a follower has a lossy link, TTL 5 s":      {timeline{at(1*s, "n1", lossyLink)}, 5 * s, true},
		"and the leader changes, TTL 5 s":           {reelectedOverLossyLink, 5 * s, false},
		"and the leader changes, TTL 10 s":          {reelectedOverLossyLink, 10 * s, true},
		"two members die":                           {timeline{at(11*s, "n1", kill("n2"), kill("n3"))}, 30 * s, false},
		"two members were down long before":         {timeline{at(1*s, "n1", kill("n2"), kill("n3")), at(2*s, "n1")}, 5 * s, true},
		"a member dies while another joins":         {timeline{joining(at(11*s, "n1", kill("n2")))}, 30 * s, false},
		"the leader is cut off in one direction":    {timeline{at(11*s, "n1", cut(link{"n1", "n2"}, link{"n1", "n3"}))}, 10 * s, true},
		"the client does not reach the leader":      {timeline{at(11*s, "n1", cut(link{"holder", "n1"}))}, 10 * s, true},
		"the client reaches only one member":        {timeline{at(11*s, "n1", cut(link{"holder", "n1"}, link{"n2", "holder"}))}, 30 * s, false},
	} {
		faults := append(timeline{at(0, "n1")}, row.changes...)
		if got := isPromised(faults, loss{client: "holder", ttl: row.ttl, renewed: 10 * s}); got != row.promised {
			t.Errorf("%s: isPromised = %v, want %v", name, got, row.promised)
		}
	}
}

// The faults begin at 1 s, the last renewal is sent at 10 s, and n1's term ends just before the deadline of distlock run.
func TestPromiseCountsThePauseBeforeATransfer(t *testing.T) {
	for name, row := range map[string]struct {
		cause    fault
		promised bool
	}{
		"an operator transfers":     {fault{kind: transfer, host: "n2"}, false},
		"the leader's disk is slow": {fault{kind: unevenDisks, syncs: map[string]time.Duration{"n1": slowSync}}, false},
		"a follower's disk is slow": {fault{kind: unevenDisks, syncs: map[string]time.Duration{"n3": slowSync}}, true},
	} {
		voters := []string{"n1", "n2", "n3"}
		faults := timeline{
			{leader: "n1", voters: voters},
			{at: time.Second, leader: "n1", voters: voters, faults: []fault{row.cause}},
			{at: 12500 * time.Millisecond, term: 1, voters: voters, faults: []fault{row.cause}},
		}
		lost := loss{client: "holder", ttl: 5 * time.Second, renewed: 10 * time.Second, isRun: true}
		if got := isPromised(faults, lost); got != row.promised {
			t.Errorf("%s: isPromised = %v, want %v", name, got, row.promised)
		}
	}
}
