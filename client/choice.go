package client

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	maxStandbys = 2                     // in a cluster of three, one of them is the next leader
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
// conformance/rules/choice.txt specifies it.
type choice[E interface {
	comparable
	state() state
}] struct {
	endpoints      []E
	current        E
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

// chooseNext sets the current endpoint. Ties go in order, starting at the current one.
func (c *choice[E]) chooseNext() {
	i := slices.Index(c.endpoints, c.current)
	inTurn := slices.Concat(c.endpoints[i:], c.endpoints[:i])
	c.current = slices.MinFunc(inTurn, func(a, b E) int { return slices.Compare(c.rank(a), c.rank(b)) })
}

// rank is lowest for the next endpoint. Every endpoint gets a turn, those in a better state first. After that, the connected ones alternate.
func (c *choice[E]) rank(e E) []int {
	s, turn := e.state(), slices.Index(c.failed, e)
	isLastResort := s >= down || (s != ready && turn >= 0) // a call would probably wait for it in vain
	if isLastResort {
		return []int{1, turn, int(s)}
	}
	return []int{0, turn, int(s)}
}

// failOver leaves the current endpoint. Once all connected ones have failed, it returns the others, to be dialed in the background.
func (c *choice[E]) failOver() (toDial []E) {
	c.markFailed(c.current)
	c.chooseNext()
	if !c.hasFailed(c.current) || c.current.state() != ready {
		return nil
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
