package stack

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

// renewal is the period that begins when a holder sends its last acknowledged renewal, and in which it needs the next one.
type renewal struct {
	client   string
	ttl      time.Duration
	from, to time.Duration
}

// isPromised is the promise in "Healthy holders keep their locks" in docs/semantics.md:
//
//	With the default TTL, a holder keeps its lock while a majority of the members stays healthy,
//	and no network link has partial packet loss.
//
// If a seed breaks it, fix the product or change the manual. Do not add an exception here.
func isPromised(t timeline, r renewal) bool {
	return r.ttl == client.DefaultTTL && hasHealthyMajority(t, r) && !hasPartialLoss(t.during(r.from, r.to))
}

func hasPartialLoss(t timeline) bool {
	return slices.ContainsFunc(t, func(m moment) bool { return m.has("", lossy) })
}

func hasHealthyMajority(t timeline, r renewal) bool {
	t = t.during(r.from, r.to)
	syncLimit := slowSync
	if elections := t[len(t)-1].term - t[0].term; elections > 1 {
		syncLimit = 100 * time.Millisecond
	}
	return slices.ContainsFunc(subsets(t[0].members()), func(group []string) bool {
		return !slices.ContainsFunc(t, func(m moment) bool {
			hasSlowDisk := slices.ContainsFunc(group, func(member string) bool { return m.syncTime(member) > syncLimit })
			return hasSlowDisk || !m.isConnectedMajority(group, r.client)
		})
	})
}

// The events whose ratio shows how much of the exploration tests the promise.
const (
	delayedRenewals  = "delayed renewals with the default TTL"
	promisedRenewals = delayedRenewals + " and a promise"
)

// staysWithinPromise reports whether a seed plays only faults that the promise covers.
func staysWithinPromise(seed uint64) bool { return seed%4 == 3 }

// playWithinPromise strikes a minority again and again, just as holders with the default TTL renew. It aims at the leader
// most of the time, and then adds faults that overlap with the failover.
func (w *world) playWithinPromise() {
	w.admits, w.snapshotWrite = w.leavesSameMajority, nil
	outages := []kind{powerCut, killed, stopped, paused, hostStall, hungDisk, partition, partition}
	for range 8 {
		w.begin(fault{kind: unevenDisks, syncs: w.unevenSyncs(w.inService()), until: hangs})
		w.advanceUntil(client.DefaultTTL/3, w.renewing)
		for range 1 + w.rand.IntN(3) {
			leader := w.current().leader
			w.inject(pick(w.rand, outages...), pick(w.rand, leader, leader, leader, pick(w.rand, w.inService()...)))
			w.advance(between(w.rand, 0, 4*time.Second))
		}
		w.advance(between(w.rand, 0, client.DefaultTTL/2))
		w.healAll()
		w.advance(client.DefaultTTL/3 + time.Second) // the next round may then spare another majority
	}
	if !w.failed() {
		w.checkRecovery(nil)
	}
}

// checkRenewal judges the time since a holder sent its last acknowledged renewal. Call it when the next one is
// acknowledged, and when the hold ends. lost is the lock's error.
func (w *world) checkRenewal(u user, lock string, sent time.Duration, lost error) {
	w.mu.Lock()
	t := w.timeline
	w.mu.Unlock()
	due, runDeadline := sent+realTime(u.ttl/3, u.rate), sent+realTime(u.ttl*7/12, u.rate)
	inProgram, underRun := renewal{u.host, u.ttl, sent, w.now()}, renewal{u.host, u.ttl, sent, min(w.now(), runDeadline)}
	if u.ttl == client.DefaultTTL && w.now() > due+500*time.Millisecond {
		w.count(delayedRenewals)
		if isPromised(t, underRun) {
			w.count(promisedRenewals)
		}
	}
	if lost != nil {
		w.notef("%s lost %s (TTL %v, renewed at %.3f): %v", u.host, lock, u.ttl, sent.Seconds(), lost)
		w.checkLoss(t, inProgram, "in a program")
	}
	if lost != nil || w.now() > runDeadline {
		w.notef("%s would have lost %s under run (TTL %v, renewed at %.3f)", u.host, lock, u.ttl, sent.Seconds())
		w.checkLoss(t, underRun, "under run")
	}
}

// checkLoss fails if the manual promises that the holder keeps its lock, and counts the loss if only its TTL was too short.
func (w *world) checkLoss(t timeline, r renewal, where string) {
	switch {
	case isPromised(t, r):
		w.failf("BROKEN PROMISE: %s loses its lock %s", r.client, where)
	case hasHealthyMajority(t, r) && !staysWithinPromise(w.seed):
		w.count(fmt.Sprintf("losses despite a healthy majority, TTL %v, %s", r.ttl, where))
	}
}

// lossBounds has the highest accepted share of seeds with each kind of loss. docs/dev/testing.md has the measured ones.
// It counts seeds because they are independent, unlike the losses within one. It omits the seeds that stay within the promise.
var lossBounds = map[string]float64{
	"losses despite a healthy majority, TTL 5s, in a program":  0.15,
	"losses despite a healthy majority, TTL 5s, under run":     0.25,
	"losses despite a healthy majority, TTL 10s, in a program": 0.04,
	"losses despite a healthy majority, TTL 10s, under run":    0.1,
}

// exceedsBound is a one-sided binomial test. It reports whether a true share of bound would give that many hits less than once in a million runs.
func exceedsBound(hits, seeds int, bound float64) bool {
	logFactorial := func(n int) float64 {
		log, _ := math.Lgamma(float64(n + 1))
		return log
	}
	chance := 0.0
	for k := hits; k <= seeds; k++ {
		logWays := logFactorial(seeds) - logFactorial(k) - logFactorial(seeds-k)
		chance += math.Exp(logWays + float64(k)*math.Log(bound) + float64(seeds-k)*math.Log(1-bound))
	}
	return chance < 1e-6
}

func TestExceedsBound(t *testing.T) {
	for _, row := range []struct {
		hits, seeds int
		want        bool
	}{
		{0, 0, false}, {5, 5, false}, {7, 7, true}, // 0.1 to the power of 5 and of 7
		{27, 100, false}, {28, 100, true},
		{0, 2000, false}, {200, 2000, false}, {260, 2000, false}, {275, 2000, true},
	} {
		if got := exceedsBound(row.hits, row.seeds, 0.1); got != row.want {
			t.Errorf("exceedsBound(%d, %d, 0.1) = %v, want %v", row.hits, row.seeds, got, row.want)
		}
	}
	for loss, bound := range lossBounds {
		if exceedsBound(fixedSeeds, fixedSeeds, bound) {
			t.Errorf("the fixed seeds alone can exceed the bound for %s", loss)
		}
	}
}

func TestPromise(t *testing.T) {
	const s = time.Second
	disk := func(member string, syncTime time.Duration) fault {
		return fault{kind: slowDisk, syncs: map[string]time.Duration{member: syncTime}}
	}
	on := func(k kind, host string) fault { return fault{kind: k, host: host} }
	between := func(k kind, from, to string) fault { return fault{kind: k, cuts: []link{{from, to}}} }
	at := func(when time.Duration, faults ...fault) moment {
		return moment{at: when, faults: faults, voters: []string{"n1", "n2", "n3"}}
	}
	withN4 := func(m moment) moment {
		m.changing = "n4"
		return m
	}
	after := func(elections uint64, faults ...fault) timeline {
		m := at(11*s, faults...)
		m.term = elections
		return timeline{m}
	}
	down := on(killed, "n1") // leaves n2 and n3 as the only majority
	// The renewal lasts from 10 to 20 s.
	for name, row := range map[string]struct {
		changes timeline
		want    bool
	}{
		"no fault":                              {nil, true},
		"a minority is down":                    {timeline{at(11*s, down)}, true},
		"a majority is down":                    {timeline{at(11*s, down, on(stopped, "n2"))}, false},
		"a majority was down before":            {timeline{at(1*s, down, on(killed, "n2")), at(10 * s)}, true},
		"a majority is still down":              {timeline{at(1*s, down, on(killed, "n2")), at(11 * s)}, false},
		"a majority is down afterward":          {timeline{at(20*s, down, on(killed, "n2"))}, true},
		"the same member fails twice":           {timeline{at(11*s, down), at(12 * s), at(13*s, on(paused, "n1"))}, true},
		"two members fail in turn":              {timeline{at(11*s, down), at(12 * s), at(13*s, on(paused, "n2"))}, false},
		"a link to the minority is cut":         {timeline{at(11*s, down, between(partition, "n2", "n1"))}, true},
		"a link within the majority is cut":     {timeline{at(11*s, down, between(partition, "n2", "n3"))}, false},
		"the holder cannot reach the minority":  {timeline{at(11*s, down, between(clientCut, "holder", "n1"))}, true},
		"the holder cannot reach the majority":  {timeline{at(11*s, down, between(clientCut, "holder", "n2"))}, false},
		"the majority cannot reach the holder":  {timeline{at(11*s, down, between(clientCut, "n2", "holder"))}, false},
		"another client is cut off":             {timeline{at(11*s, down, between(clientCut, "rival", "n2"))}, true},
		"the minority loses packets":            {timeline{at(11*s, between(lossy, "n1", "n2"))}, false},
		"the minority lost packets before":      {timeline{at(1*s, between(lossy, "n1", "n2")), at(10 * s)}, true},
		"the majority loses packets":            {timeline{at(11*s, down, between(lossy, "n2", "n3"))}, false},
		"the majority loses a snapshot":         {timeline{at(11*s, down, on(lateSnapshot, "n3"))}, false},
		"a firewall drops the holder's packets": {timeline{at(11*s, on(forgotten, "holder"))}, false},
		"the holder loses packets":              {timeline{at(11*s, down, between(lossy, "holder", "n3"))}, false},
		"a disk of the minority hangs":          {timeline{at(11*s, disk("n1", hangs))}, true},
		"syncs take 0.8 s":                      {after(1, down, disk("n2", 800*time.Millisecond)), true},
		"syncs take longer":                     {after(0, down, disk("n2", 801*time.Millisecond)), false},
		"many elections, syncs take 0.1 s":      {after(5, down, disk("n2", 100*time.Millisecond)), true},
		"two elections, syncs take longer":      {after(2, down, disk("n2", 101*time.Millisecond)), false},
		"three of four run during a change":     {timeline{withN4(at(1*s, down))}, true},
		"two of four run during a change":       {timeline{withN4(at(1*s, down, on(killed, "n4")))}, false},
		"an operator transfers the leadership":  {timeline{at(11*s, down, on(transfer, "n2"))}, true},
	} {
		faults := append(timeline{at(0)}, row.changes...)
		if got := isPromised(faults, renewal{"holder", client.DefaultTTL, 10 * s, 20 * s}); got != row.want {
			t.Errorf("%s: isPromised = %v, want %v", name, got, row.want)
		}
		if isPromised(faults, renewal{"holder", 10 * s, 10 * s, 20 * s}) {
			t.Errorf("%s: isPromised = true for a TTL of 10 s, want false", name)
		}
	}
}
