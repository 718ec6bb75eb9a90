package lease

import (
	"slices"
	"unsafe"

	"github.com/distlock/distlock/lease/machine"
)

// An operation's weight covers its request. Its reply can be far larger, and its size is known only
// when the loop builds it. So a port also counts the bytes of its unsent replies. At the limit, its
// renewals wait, and its refusals get a brief explanation.
const (
	weightBytes    = 512 // the approximate memory of an operation with a weight of one
	maxPortUnsent  = 1 << 20
	maxShareUnsent = 8 << 20
)

func metadataWeight(list []machine.Meta) int64 {
	bytes := len(list) * int(unsafe.Sizeof(machine.Meta{}))
	for _, m := range list {
		bytes += len(m.Key) + len(m.Value)
	}
	return int64(bytes / weightBytes)
}

// size estimates the memory of a reply's lists.
func (r *Reply) size() int64 {
	const (
		resultBytes  = int(unsafe.Sizeof(KeepAlive{}))
		problemBytes = int(unsafe.Sizeof(Refusal{}) + unsafe.Sizeof(machine.Ended{}))
		endBytes     = int(unsafe.Sizeof(machine.Lost{}))
		partyBytes   = int(unsafe.Sizeof(machine.Holder{}))
	)
	var n int
	if kept := r.KeptAlive; kept != nil {
		n = len(kept.Leases)*resultBytes + (kept.Gone+len(kept.Requests))*problemBytes
		for i := range kept.Leases {
			n += len(kept.Leases[i].Lost) * endBytes
		}
		for _, recalls := range kept.Recalls {
			n += len(recalls) * endBytes
		}
	}
	for _, o := range obstaclesOf(r.Err) {
		n += (1 + len(o.Holders) + len(o.Ahead)) * partyBytes
	}
	return int64(n)
}

func obstaclesOf(err error) []Obstacle {
	switch err := err.(type) {
	case *HeldError:
		return err.Explain.Obstacles
	case *WaitTimeoutError:
		return err.Explain.Obstacles
	}
	return nil
}

// countUnsent counts a reply that the loop has built.
func (p *Port) countUnsent(r *Reply) {
	if r.KeptAlive == nil && r.Err == nil {
		return
	}
	if p.share.unsent.Load() >= maxShareUnsent {
		r.Err = withBriefExplanation(r.Err)
	}
	r.bytes = r.size()
	p.addUnsent(r.bytes)
}

// addUnsent reports whether the change may let deferred renewals proceed.
func (p *Port) addUnsent(bytes int64) bool {
	if bytes == 0 {
		return false
	}
	own, all := p.unsent.Add(bytes), p.share.unsent.Add(bytes)
	return fellBelow(maxPortUnsent, own, bytes) || fellBelow(maxShareUnsent, all, bytes)
}

// maxTurnRenewals limits the weight of the large renewals that one turn answers, so that they delay no other call for long.
const maxTurnRenewals = 256

// deferRenewal makes a confirmed renewal wait for its port's writer or for the next turn, and reports whether it did.
// The renewal needs no second round: it counts from its receipt, and fails if the leadership changes.
func (c *confirmation) deferRenewal(l *loop) bool {
	p := c.port
	switch {
	case p == nil:
		return false
	case p.unsent.Load() >= maxPortUnsent, p.share.unsent.Load() >= maxShareUnsent: // Sent resumes it
	case c.weight == 1:
		return false
	case l.rounds.renewed < maxTurnRenewals:
		l.rounds.renewed += c.weight
		return false
	case !p.share.isResuming:
		p.share.isResuming = true
		l.m.inbox.put(resumption{p.share})
	}
	p.share.deferred = append(p.share.deferred, c)
	return true
}

// resumption retries the deferred renewals of a connection.
type resumption struct{ share *Share }

func (r resumption) handle(l *loop) { r.share.proceed(l, l.servingErr()) }

func (s *Share) proceed(l *loop, err error) {
	deferred := s.deferred
	s.deferred, s.isResuming = nil, false
	for _, c := range deferred {
		if !c.port.closed {
			c.proceed(l, err)
		}
	}
}

func (l *loop) failDeferred(err error) {
	for _, p := range l.streams {
		p.share.proceed(l, err)
	}
}

// maxExplainedParties is more holders and waiters than an error of the API has room for.
const maxExplainedParties = 160

// withFewParties shortens the obstacles that follow the first maxExplainedParties holders and waiters.
func withFewParties(list []machine.Obstacle) []machine.Obstacle {
	parties := 0
	for i, o := range list {
		if parties += len(o.Holders) + len(o.Ahead); parties > maxExplainedParties {
			list = slices.Clone(list)
			for ; i < len(list); i++ {
				list[i] = briefObstacle(list[i])
			}
			break
		}
	}
	return list
}

// briefObstacle keeps only the first holder and the first waiter. It copies them, to free the others.
func briefObstacle(o machine.Obstacle) machine.Obstacle {
	o.Holders, o.Ahead = slices.Clone(o.Holders[:min(len(o.Holders), 1)]), slices.Clone(o.Ahead[:min(len(o.Ahead), 1)])
	return o
}

// withBriefExplanation reduces an error's explanation to its first obstacle, with one holder.
func withBriefExplanation(err error) error {
	list := obstaclesOf(err)
	if len(list) == 0 {
		return err
	}
	first, isInGrace := GraceObstacle(err) // it determines the error's reason
	if !isInGrace {
		first = list[0]
	}
	if first.HolderCount > 0 { // otherwise the waiters are the explanation
		first.Obstacle = briefObstacle(first.Obstacle)
	}
	brief := Explanation{Obstacles: []Obstacle{first}}
	if _, ok := err.(*WaitTimeoutError); ok {
		return &WaitTimeoutError{Explain: brief}
	}
	refusal := *err.(*HeldError).Refusal
	refusal.Explain = []machine.Obstacle{first.Obstacle}
	return &HeldError{Refusal: &refusal, Explain: brief}
}
