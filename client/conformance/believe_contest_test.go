//go:build full && unix

package conformance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// manyHolds exceeds the number of losses that a renewal lists.
const manyHolds = 90

// contest is one exclusive lock that both clients want, each with a lease of its own.
type contest struct {
	name   string
	lease  string // implicit, explicit, or crowded: explicit, and it keeps losing manyHolds other holds
	ending string // none, overdue, or an operator's command
}

// startContests starts two contests for each kind of lease and each way to end a hold. Only one
// other is crowded, because it takes most of the CPU time. A round with outages has only implicit
// leases, because MaxDoubt requires one.
func (r *round) startContests() (contenders []*contender) {
	add := func(lease, ending string) {
		c := contest{fmt.Sprintf("%s-%s-%d", lease, ending, len(contenders)/len(r.clients)), lease, ending}
		for i := range r.clients {
			p := &contender{round: r, contest: c, client: i, rng: r.random(c.name, i)}
			contenders = append(contenders, p)
			r.group.Go(p.compete)
		}
		if ending != "overdue" && ending != "none" {
			r.group.Go(func() { r.intervene(c) })
		}
	}
	endings := []string{"overdue", "recall", "force-release", "revoke"}
	if r.hasOutages {
		for _, ending := range slices.Concat(endings, endings, slices.Repeat([]string{"none"}, 6)) {
			add("implicit", ending)
		}
		return contenders
	}
	for range 2 {
		for _, ending := range endings {
			add("implicit", ending)
			add("explicit", ending)
		}
	}
	add("crowded", endings[r.random("crowded").IntN(3)]) // a revocation leaves no lease to report the losses
	return contenders
}

// intervene ends the lock's current hold, if any, at random times.
func (r *round) intervene(c contest) {
	rng := r.random(c.name)
	longestPause := []float64{0.5, 2}[rng.IntN(2)] * r.stretch()
	for time.Sleep(ttls(rng, 0, 2)); !r.isCalm(); time.Sleep(ttls(rng, 0.1, longestPause)) {
		r.other.do(c.ending, answer{"name": c.name, "by": operator, "within": max(0, ttls(rng, -2, 1)).Seconds()})
	}
}

// contender is one client's part in a contest.
type contender struct {
	*round
	contest
	client   int
	rng      *rand.Rand
	hasLease bool
	hold     *belief // nil between holds
}

// compete acquires and releases the lock until the round is calm. It keeps the last hold.
func (p *contender) compete() {
	for time.Sleep(ttls(p.rng, 0, 1)); !p.isCalm(); time.Sleep(ttls(p.rng, 0, 0.3)) {
		p.attempt()
		if p.hold == nil {
			continue
		}
		end := p.now() + ttls(p.rng, 0, 2*p.stretch())
		for p.keepsHold() && p.now() < end {
			time.Sleep(roundTTL / 8)
		}
		if p.hold.lost != "" { // give a late response the time to undo the loss
			time.Sleep(ttls(p.rng, 0, 1))
			p.check(p.hold)
		}
		if p.isCalm() {
			return
		}
		p.release()
	}
}

// keepsHold reports whether the lock is held or in doubt. It checks again as soon as a doubt ends,
// which is when an old response would show.
func (p *contender) keepsHold() bool {
	if !p.check(p.hold) && p.hold.lost == "" {
		sent := p.now()
		a := p.ask(p.client, "wait-held", answer{"name": p.name, "timeout": (roundTTL / 2).Seconds()})
		if a["error"] == nil {
			p.hold.recordHeld(sent)
		}
		p.check(p.hold)
	}
	return p.hold.lost == ""
}

// attempt tries to acquire the lock, and sets p.hold if it succeeds.
func (p *contender) attempt() {
	args := answer{"name": p.name, "wait": ttls(p.rng, 0, 4).Seconds()}
	if p.rng.IntN(5) == 0 { // the caller may give up while the grant is on its way
		args["timeout"] = float64(1+p.rng.IntN(32)) / 8 // whole milliseconds
	}
	if p.ending == "overdue" {
		args["at_most"] = ttls(p.rng, 0.5, 1.5*p.stretch()).Seconds()
	}
	if p.hasOutages && p.rng.IntN(5) > 0 {
		args["max_doubt"] = ttls(p.rng, 0.1, 6).Seconds()
	}
	if p.lease == "implicit" {
		args["ttl"] = roundTTL.Seconds()
	} else {
		args["under"] = p.name
		p.hasLease = p.hasLease || p.ask(p.client, "grant", answer{"name": p.name, "ttl": roundTTL.Seconds()})["error"] == nil
		if !p.hasLease {
			return
		}
	}
	if p.lease == "crowded" {
		p.crowd()
	}
	var failure any
	p.hold, failure = p.acquire(p.client, args)
	p.hasLease = failure == nil || failure == "not-acquired" // after any other error, it may have ended
}

// crowd acquires manyHolds other locks under the lease, which become overdue in quick succession.
func (p *contender) crowd() {
	batch, limit := p.rng.Uint32(), ttls(p.rng, 0.5, 1.5)
	for i := range manyHolds {
		args := answer{"name": fmt.Sprint(p.name, "/", batch, "/", i), "under": p.name, "at_most": limit.Seconds()}
		p.group.Go(func() {
			if hold, _ := p.acquire(p.client, args); hold != nil {
				p.check(hold)
			}
		})
		time.Sleep(time.Millisecond) // simultaneous responses would get the same delay
	}
}

// release ends the hold with a release or a handover.
func (p *contender) release() {
	do, args := "release", answer{"name": p.name}
	handOver := p.rng.IntN(2) == 0
	waiter, err := p.other.waiter(p.name, "client")
	if handOver && err == nil {
		do, args["to"] = "hand-over", waiter
	}
	p.hold.until = min(p.hold.until, p.now())
	p.hold = nil
	p.ask(p.client, do, args)
}
