package stack

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// injector is the part of the world that chooses faults.
type injector struct {
	kinds     []kind        // those of this run
	meanGap   time.Duration // between two faults
	transfers atomic.Int32  // operators who are still asking for one
	// admits decides whether a fault may begin. Little happens without a majority, and nothing is promised unless it stays the same.
	admits func(fault) bool
	// aimsAtRequests begins most faults just as a script sends requests, or a default client a renewal. At a random time, few are in flight.
	aimsAtRequests bool
	// largeWrite, unless it is nil, is signaled when a member sends another a message of several packets. See interrupt.
	largeWrite chan struct{}
	writer     atomic.Pointer[link] // of that message
	// snapshotWrite, unless it is nil, receives the link on which a leader begins to send a snapshot. See delaySnapshot.
	snapshotWrite    chan link
	nextLateSnapshot time.Duration
}

// families lists the kinds of faults. A kind that appears twice is twice as likely.
var families = [][]kind{
	{slowDisk, hungDisk, hungDisk, unevenDisks, allDisks, allDisks},
	{powerCut, killed, stopped, paused, hostStall, hostStall, blackout},
	{partition, partition, partition, lossy, clientCut, forgotten, reset},
	{transfer, newMembers, newMembers},
}

// chooseFaults enables a few kinds of faults from a few families. A run with all of them would rarely get far with any.
func (w *world) chooseFaults() {
	for len(w.kinds) == 0 {
		for i, family := range families {
			count := pick(w.rand, 0, 1, 1, 2)
			if i == 0 { // the disks have the most kinds
				count = pick(w.rand, 0, 1, 2, 2)
			}
			w.kinds = append(w.kinds, shuffled(w.rand, family)[:count]...)
		}
	}
	w.meanGap = pick(w.rand, time.Second, 2*time.Second, 4*time.Second)
	w.admits = pick(w.rand, func(fault) bool { return true }, w.leavesMajority)
	if w.rand.IntN(3) == 0 { // tests the promise with slow failovers
		w.admits, w.kinds = w.leavesSameMajority, append(w.kinds, unevenDisks, pick(w.rand, powerCut, paused, partition))
	}
	w.aimsAtRequests = w.rand.IntN(4) > 0
	if w.logSize == tinyLog { // members must fall behind
		w.kinds = append(w.kinds, pick(w.rand, partition, paused, killed))
	}
	if w.rand.IntN(3) > 0 {
		w.largeWrite = make(chan struct{})
	}
	if w.rand.IntN(3) > 0 {
		w.snapshotWrite = make(chan link)
	}
	w.network.OnWrite = w.onWrite
}

// onWrite wakes the injector for the messages that it aims at.
func (w *world) onWrite(from, to string, data []byte) {
	if !isMember(from) || !isMember(to) {
		return
	}
	if bytes.Contains(data, []byte("SnapshotVersion")) { // a field of raft.InstallSnapshotRequest
		select {
		case w.snapshotWrite <- link{from, to}:
		default:
		}
	}
	if len(data) > memnet.PacketSize {
		w.writer.Store(&link{from, to})
		signal(w.largeWrite)
	}
}

func isMember(host string) bool { return strings.HasPrefix(host, "n") }

// signal wakes the injector, if it waits on the channel.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *world) current() moment {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.timeline[len(w.timeline)-1]
}

// change adds a moment to the timeline.
func (w *world) change(edit func(*moment)) {
	next := w.current()
	next.at, next.faults, next.voters = w.now(), slices.Clone(next.faults), slices.Clone(next.voters)
	edit(&next)
	w.network.SetLinks(next.link)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timeline = append(w.timeline, next)
}

func (w *world) injectFaults(d time.Duration) {
	for end := w.now() + d; w.now() < end && !w.failed(); {
		target := pick(w.rand, w.inService()...)
		if leader := w.current().leader; w.rand.IntN(2) == 0 && leader != "" {
			target = leader
		}
		w.inject(pick(w.rand, w.kinds...), target)
		gap := time.Duration(w.rand.ExpFloat64() * float64(w.meanGap))
		if w.largeWrite != nil && w.rand.IntN(2) == 0 { // members that return get large messages
			w.advance(gap)
			w.endFaults(func(fault) bool { return w.rand.IntN(2) == 0 })
			w.reconcile()
			gap = 2 * time.Second
		}
		if w.advanceUntil(gap, w.largeWrite) {
			w.interrupt(*w.writer.Load())
		}
		if w.aimsAtRequests && w.rand.IntN(4) > 0 {
			w.advanceUntil(ttls[0], pick(w.rand, w.sending, w.renewing))
		}
	}
}

// interrupt strikes the link or the sender of a large message, before or after its first packet has arrived.
func (w *world) interrupt(message link) {
	w.advance(pick(w.rand, 0, w.latency+w.network.PacketTime/2))
	if w.rand.IntN(3) == 0 {
		w.inject(pick(w.rand, partition, paused, powerCut, reset), message.from)
		w.advance(w.meanGap)
		return
	}
	lasts := between(w.rand, tick, 10*time.Second)
	w.begin(fault{kind: partition, cuts: []link{message}, until: w.now() + lasts})
	w.advance(pick(w.rand, w.meanGap, 2*lasts)) // its retransmission can take that long
}

// delaySnapshot holds up a whole snapshot, so that it arrives after the leader has sent another one, and the entries that follow.
func (w *world) delaySnapshot(message link) {
	const senderTimeout = 3 * time.Second
	if w.now() < w.nextLateSnapshot || isSkipped(lateSnapshot) {
		return
	}
	delay := senderTimeout + between(w.rand, 0, pick(w.rand, time.Second, 3*time.Second))
	w.nextLateSnapshot = w.now() + recoveryTime/2 // the member must get a chance to catch up
	w.network.Delay(message.from, message.to, delay)
	w.begin(fault{kind: lateSnapshot, host: message.to, until: w.now() + delay})
}

func isSkipped(k kind) bool { return slices.Contains(strings.Split(*without, ","), string(k)) }

// inject begins one fault.
func (w *world) inject(k kind, target string) {
	r, names := w.rand, w.inService()
	if isSkipped(k) || !slices.Contains(names, target) {
		return
	}
	defer w.reconcile()
	lasts := between(r, tick, pick(r, 2*time.Second, 10*time.Second, 20*time.Second, time.Minute))
	f := fault{kind: k, until: w.now() + lasts}
	switch k {
	case slowDisk:
		f.syncs = map[string]time.Duration{target: between(r, fastSync, pick(r, slowSync, 3*time.Second))}
	case hungDisk:
		f.syncs = map[string]time.Duration{target: hangs}
	case unevenDisks:
		f.syncs = w.unevenSyncs(names)
	case allDisks:
		ttl := pick(r, ttls[0], ttls[0], ttls[0], ttls[0], ttls[1], ttls[2])
		f.until = w.now() + between(r, ttl/2, ttl) // leases become late, but need not expire
		f.syncs = make(map[string]time.Duration)
		syncTime := pick(r, hangs, between(r, slowSync, 5*time.Second))
		for _, name := range names {
			f.syncs[name] = syncTime
		}
	case partition:
		f.cuts = w.memberCuts(target)
	case clientCut:
		f.cuts = w.clientCuts(target)
	case lossy:
		f.cuts = pick(r, w.memberCuts, w.memberCuts, w.clientCuts)(target)
	case forgotten, reset:
		f.host, f.until = pick(r, target, pick(r, w.clientHosts...)), w.now()
	case transfer:
		w.transferTo(pick(r, names...), pick(r, 1, 1, 30))
		return
	case newMembers:
		w.changeMembers(target)
		return
	case hostStall:
		w.inject(hungDisk, target)
		w.inject(paused, target)
		return
	case blackout:
		for _, name := range names {
			w.begin(fault{kind: powerCut, host: name, until: w.now() + between(r, 0, 3*time.Second)})
		}
		return
	default:
		f.host = target
	}
	if w.admits(f) {
		w.begin(f)
	}
}

// leavesMajority reports whether a majority would be running and connected despite another fault.
func (w *world) leavesMajority(f fault) bool {
	next := w.current().with(f)
	return slices.ContainsFunc(subsets(next.members()), func(group []string) bool { return next.isConnectedMajority(group, "operator") })
}

// leavesSameMajority reports whether a fault spares a majority that has been healthy since the last renewal of every default client.
func (w *world) leavesSameMajority(f fault) bool {
	t := append(slices.Clone(w.timeline), w.current().with(f))
	return hasHealthyMajority(t, renewal{client: "operator", from: w.now() - client.DefaultTTL/3, to: hangs})
}

// leaveBareMajority prolongs the faults, and kills every follower that the majority can spare. That shows
// whether each of the others really counts.
func (w *world) leaveBareMajority() {
	until := w.now() + ttls[0]
	w.reschedule(func(end time.Duration) time.Duration { return max(end, until) })
	now := w.current()
	for _, name := range shuffled(w.rand, now.voters) {
		if f := (fault{kind: killed, host: name, until: until}); name != now.leader && w.leavesMajority(f) {
			w.begin(f)
		}
	}
	w.advance(ttls[0])
}

// withOthers returns a random group of at most size members that includes the target.
func withOthers(r *rand.Rand, target string, members []string, size int) []string {
	others := slices.DeleteFunc(shuffled(r, members), func(name string) bool { return name == target })
	return append(others[:r.IntN(size)], target)
}

func (w *world) inService() (names []string) {
	for _, m := range w.members {
		if m.inService {
			names = append(names, m.name)
		}
	}
	return names
}

func (w *world) unevenSyncs(names []string) map[string]time.Duration {
	syncs, slowest := make(map[string]time.Duration), pick(w.rand, 100*time.Millisecond, slowSync, slowSync)
	for _, name := range names {
		syncs[name] = between(w.rand, fastSync, slowest)
	}
	return syncs
}

// memberCuts separates a minority that includes the target from the other members.
func (w *world) memberCuts(target string) []link {
	names := w.inService()
	side := withOthers(w.rand, target, names, len(names)/2)
	return w.cutsBetween(side, slices.DeleteFunc(names, func(name string) bool { return slices.Contains(side, name) }))
}

// clientCuts separates a client from some members that include the target.
func (w *world) clientCuts(target string) []link {
	names := w.inService()
	return w.cutsBetween([]string{pick(w.rand, w.clientHosts...)}, withOthers(w.rand, target, names, len(names)))
}

// cutsBetween separates two groups of hosts: in both directions or in one, and from all of the second group or from one.
func (w *world) cutsBetween(these, those []string) (cuts []link) {
	direction := pick(w.rand, "both", "both", "out", "in")
	if w.rand.IntN(4) == 0 {
		those = []string{pick(w.rand, those...)}
	}
	for _, a := range these {
		for _, b := range those {
			if direction != "in" {
				cuts = append(cuts, link{a, b})
			}
			if direction != "out" {
				cuts = append(cuts, link{b, a})
			}
		}
	}
	return cuts
}

func (w *world) begin(f fault) {
	w.notef("+ %v", f)
	f.began = w.now()
	w.change(func(m *moment) { m.faults = append(m.faults, f) })
	switch f.kind {
	case powerCut, killed:
		w.kill(w.member(f.host), f.kind == powerCut)
	case stopped:
		if p := w.member(f.host).process; p != nil {
			p.stopping = true
			p.stop()
		}
	case forgotten:
		w.network.Forget(f.host)
	case reset:
		w.network.Reset(f.host)
	}
}

func (w *world) endFaults(ends func(fault) bool) {
	var remaining []fault
	faults := w.current().faults
	for _, f := range faults {
		if w.isUnfinished(f) || !ends(f) {
			remaining = append(remaining, f)
		} else {
			w.notef("- %v", f)
		}
	}
	if len(remaining) < len(faults) {
		w.change(func(m *moment) { m.faults = remaining })
	}
}

// isUnfinished reports whether a server may still be carrying out a stop or a transfer.
func (w *world) isUnfinished(f fault) bool {
	switch f.kind {
	case stopped:
		p := w.member(f.host).process
		return p != nil && p.stopping
	case transfer: // it outlives the operator's call, and first waits for a few syncs
		var slowest time.Duration
		for _, m := range w.members {
			slowest = max(slowest, w.current().syncTime(m.name))
		}
		return w.transfers.Load() > 0 || w.now() < f.began+8*min(slowest, 5*time.Second)
	}
	return false
}

// transferTo asks for a leadership transfer, as an operator would, up to the given number of times until one succeeds.
func (w *world) transferTo(name string, tries int) {
	const timeout = 2 * time.Second
	w.begin(fault{kind: transfer, host: name, until: w.now() + timeout})
	w.transfers.Add(1)
	w.tasks.Go(func() {
		defer w.transfers.Add(-1)
		for try := range tries {
			ctx, cancel := context.WithTimeout(w.ctx, timeout)
			_, err := w.operator.Admin().TransferLeadership(ctx, name)
			cancel()
			if err == nil || try == tries-1 || !sleep(w.ctx, tick) {
				w.notef("the transfer to %s returned %v at try %d", name, err, try+1)
				return
			}
		}
	})
}

// healMajority ends the faults of a random majority and of the clients, and returns that majority. Its
// disks may be slow. The other members keep their faults until the recovery has been checked.
func (w *world) healMajority() (healthy []string) {
	now := w.current()
	healthy = shuffled(w.rand, now.members())
	if w.rand.IntN(4) > 0 { // leave out the members with the worst faults
		slices.SortStableFunc(healthy, func(a, b string) int { return now.severity(a) - now.severity(b) })
	}
	for now.isMajority(healthy[:len(healthy)-1]) {
		healthy = healthy[:len(healthy)-1]
	}
	w.notef("healing %v", healthy)
	isHealthy := func(host string) bool { return slices.Contains(healthy, host) || slices.Contains(w.clientHosts, host) }
	var remaining []fault
	for _, f := range now.faults {
		if f, remains := f.without(isHealthy); remains || w.isUnfinished(f) {
			remaining = append(remaining, f)
		}
	}
	if slices.Contains(w.kinds, unevenDisks) || slices.Contains(w.kinds, slowDisk) {
		remaining = append(remaining, fault{kind: unevenDisks, syncs: w.unevenSyncs(healthy), until: hangs})
	}
	w.notef("remaining: %v", remaining)
	w.change(func(m *moment) { m.faults = remaining })
	w.reconcile()
	return healthy
}

// severity counts the ways in which a member is impaired.
func (m moment) severity(member string) (n int) {
	for _, other := range m.voters {
		if !m.connects(member, other) {
			n++
		}
	}
	if m.syncTime(member) > slowSync {
		n += len(m.voters)
	}
	return n
}

// without returns the part of a fault that spares the healthy hosts, made permanent, and whether there is one.
func (f fault) without(isHealthy func(host string) bool) (rest fault, remains bool) {
	if f.kind == transfer || f.kind == forgotten || f.kind == reset || isHealthy(f.host) {
		f.until = 0
		return f, f.kind == transfer
	}
	rest = fault{kind: f.kind, host: f.host, until: hangs}
	for name, syncTime := range f.syncs {
		if rest.syncs == nil {
			rest.syncs = make(map[string]time.Duration)
		}
		if !isHealthy(name) {
			rest.syncs[name] = syncTime
		}
	}
	for _, l := range f.cuts {
		if !isHealthy(l.from) || !isHealthy(l.to) {
			rest.cuts = append(rest.cuts, l)
		}
	}
	return rest, rest.host != "" || len(rest.syncs)+len(rest.cuts) > 0
}

// reschedule changes when each fault ends.
func (w *world) reschedule(until func(end time.Duration) time.Duration) {
	w.change(func(m *moment) {
		for i := range m.faults {
			m.faults[i].until = until(m.faults[i].until)
		}
	})
}

// healAll ends all faults.
func (w *world) healAll() {
	w.notef("healing all")
	w.reschedule(func(time.Duration) time.Duration { return 0 })
	w.advance(tick)
}
