package client

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	maxStandbys = 2                     // in a cluster of three, one of them is the next leader
	maxLearned  = 8                     // more than the members of a cluster
	busyMargin  = 50 * time.Millisecond // the servers are busy if a renewal takes this much more than twice the fastest
)

// state is what the client knows about an endpoint. Lower values are better.
type state int

const (
	ready   state = iota // connected
	dialing              // a lookup or handshake is in progress
	idle                 // never dialed, or the connection was closed
	down                 // the last dial failed
	silent               // connected or dialing, but a probe is unanswered
)

// choice decides which endpoint gets the next attempt, and which ones to dial in advance. It does no I/O.
// conformance/rules/choice.txt and grpc.txt specify it.
type choice[E interface {
	comparable
	state() state
}] struct {
	endpoints      []E
	current        E
	learned        []E           // the endpoints that redirects have added, the next to be forgotten first
	failed         []E           // since the last success, the most recent one last
	fastestRenewal time.Duration // 0 before the first
	isFailing      atomic.Bool   // failed is not empty; the only field that may be read without a lock
}

func (c *choice[E]) hasFailed(e E) bool { return slices.Contains(c.failed, e) }

// markFailed moves an endpoint to the end of the round.
func (c *choice[E]) markFailed(e E) {
	c.failed = append(slices.DeleteFunc(c.failed, func(other E) bool { return other == e }), e)
	c.isFailing.Store(true)
}

func (c *choice[E]) endRound() {
	c.failed = nil
	c.isFailing.Store(false)
}

// learn switches to a new leader's address, and forgets the one that has been dormant for longest if there are too many.
// Once the list is full, it returns the dormant ones to be dialed, so that the next call keeps the live members.
func (c *choice[E]) learn(leader E) (forgotten, toDial []E) {
	dormant := c.otherDormant()
	inUse := without(c.learned, dormant)
	c.learned = slices.Concat(dormant, inUse, []E{leader})
	c.endpoints, c.current = append(c.endpoints, leader), leader
	if len(c.learned) < maxLearned {
		return nil, nil
	}
	forgotten = c.learned[:len(c.learned)-maxLearned]
	c.learned, c.endpoints, c.failed = without(c.learned, forgotten), without(c.endpoints, forgotten), without(c.failed, forgotten)
	return forgotten, c.otherDormant()
}

func without[E comparable](list, unwanted []E) []E {
	return slices.DeleteFunc(slices.Clone(list), func(e E) bool { return slices.Contains(unwanted, e) })
}

// isDormant reports whether an endpoint is a former leader's address that is not ready. Its machine may be gone
// for good, or be the only member that the client still knows.
func (c *choice[E]) isDormant(e E) bool { return slices.Contains(c.learned, e) && e.state() != ready }

// otherDormant returns the dormant endpoints besides the current one.
func (c *choice[E]) otherDormant() []E {
	return slices.DeleteFunc(slices.Clone(c.learned), func(e E) bool { return e == c.current || !c.isDormant(e) })
}

// chooseNext sets the current endpoint. Ties go in order, starting at the current one. If it chooses a dormant
// endpoint, it returns the others to be dialed, so that all of them share one silence timeout.
func (c *choice[E]) chooseNext() (toDial []E) {
	if c.isDormant(c.current) && c.current.state() == silent {
		for _, e := range c.otherDormant() {
			if s := e.state(); s == dialing || s == silent {
				c.markFailed(e)
			}
		}
	}
	i := slices.Index(c.endpoints, c.current)
	inTurn := slices.Concat(c.endpoints[i:], c.endpoints[:i])
	c.current = slices.MinFunc(inTurn, func(a, b E) int { return slices.Compare(c.rank(a), c.rank(b)) })
	if c.isDormant(c.current) {
		return c.otherDormant()
	}
	return nil
}

// rank is lowest for the next endpoint. Every endpoint gets a turn, those in a better state first. After that, the connected ones alternate.
func (c *choice[E]) rank(e E) []int {
	s, turn := e.state(), slices.Index(c.failed, e)
	isLastResort := s >= down || (s != ready && turn >= 0) // a call would probably wait for it in vain
	yieldsToReady := c.isDormant(e) && slices.ContainsFunc(c.endpoints, func(other E) bool { return other.state() == ready })
	if isLastResort || yieldsToReady {
		return []int{1, turn, int(s)}
	}
	return []int{0, turn, int(s)}
}

// failOver leaves the current endpoint. Once all connected ones have failed, it returns the others, to be dialed in the background.
func (c *choice[E]) failOver() (toDial []E) {
	c.markFailed(c.current)
	toDial = c.chooseNext()
	if !c.hasFailed(c.current) || c.current.state() != ready {
		return toDial
	}
	return slices.DeleteFunc(slices.Clone(c.endpoints), func(e E) bool { return e.state() == ready })
}

// standbys returns the ready endpoints besides the current one.
func (c *choice[E]) standbys() []E {
	return slices.DeleteFunc(slices.Clone(c.endpoints), func(e E) bool { return e == c.current || e.state() != ready })
}

// renewed reports whether a renewal was quick. Only then may the client open another connection, so that
// thousands of holders reconnect only as fast as the servers can afford.
func (c *choice[E]) renewed(took time.Duration) (isQuick bool) {
	if c.fastestRenewal == 0 || took < c.fastestRenewal {
		c.fastestRenewal = max(took, 1)
	}
	return took <= 2*c.fastestRenewal+busyMargin
}

// needsStandby is false for fewer than three endpoints, which are not a cluster that can fail over.
func (c *choice[E]) needsStandby() bool {
	return len(c.endpoints) > maxStandbys && len(c.standbys()) < maxStandbys
}
