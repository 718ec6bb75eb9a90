package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// Confirm implements lease.Log. It queries the voters' terms after the call begins. If a
// majority reports no term above this node's, no leader had been elected in a later one: an election
// needs a majority that has persisted the later term, and any two majorities share a voter.
// Raft's own VerifyLeader does not prove this, because it counts non-voters and acknowledgments
// that were already in flight.
//
// A lone voter sends no requests, because no other voter could have elected another leader.
func (r *Replica) Confirm(term uint64, done func(error)) { r.confirmer.confirm(term, done) }

// confirmer proves that this node still leads.
type confirmer struct {
	*core
	transferring atomic.Bool // a leadership transfer has just begun, and nothing is confirmed
}

// confirmTimeout limits how long a voter may take to report its term.
const confirmTimeout = time.Second

func (c *confirmer) confirm(term uint64, done func(error)) {
	if !c.leads(term) {
		done(lease.ErrNotLeader)
		return
	}
	latest := c.configuration()
	b := newBallot(voters(latest.Servers))
	if latest.Index > c.raft.CommitIndex() { // during a membership change, the old members may elect a leader too
		b.groups = append(b.groups, voters(c.committedConfiguration().Servers))
	}
	vote := func(id raft.ServerID, yes bool) bool {
		won, decisive := b.vote(id, yes)
		if decisive && won && c.leads(term) { // this node's own vote counts only if it still leads
			done(nil)
		} else if decisive {
			done(lease.ErrNotLeader)
		}
		return decisive
	}
	if vote(c.self, true) {
		return
	}
	for i, group := range b.groups {
		for _, s := range group {
			if s.ID == c.self || i > 0 && contains(b.groups[0], s.ID) {
				continue
			}
			if !c.peers.Go(func() { vote(s.ID, c.hasNoLaterTerm(s, term)) }) {
				vote(s.ID, false)
			}
		}
	}
}

// confirmNow confirms the current term and waits for the result.
func (c *confirmer) confirmNow() error {
	result := make(chan error, 1)
	c.confirm(c.raft.CurrentTerm(), func(err error) { result <- err })
	return <-result
}

// leads reports whether this node leads in a term, as far as it knows.
func (c *confirmer) leads(term uint64) bool {
	return c.leadsIn(term) && !c.transferring.Load() && !c.stalled.Load() && c.life.Err() == nil
}

// hasNoLaterTerm reports whether a voter confirms that it has not passed the given term. An earlier term
// counts too: a voter whose disk hung before the last election stays in the term before it.
func (c *confirmer) hasNoLaterTerm(voter raft.Server, term uint64) bool {
	resp, err := peer.Call(c.peers, peer.EndpointOf(voter), confirmTimeout, peerpb.PeerServiceClient.Term, &peerpb.TermRequest{})
	return err == nil && resp.GetTerm() <= term
}

// ballot counts the votes of one round. Winning takes a majority of every group.
type ballot struct {
	groups [][]raft.Server

	mu      sync.Mutex
	votes   map[raft.ServerID]bool
	decided bool
}

func newBallot(voters []raft.Server) *ballot {
	return &ballot{groups: [][]raft.Server{voters}, votes: make(map[raft.ServerID]bool)}
}

// vote records a vote. Exactly one vote is decisive: the first after which the round is won or lost.
func (b *ballot) vote(id raft.ServerID, yes bool) (won, decisive bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.votes[id] = yes
	won, lost := b.outcome()
	decisive = !b.decided && (won || lost)
	b.decided = won || lost
	return won, decisive
}

// outcome reports whether every group has a majority, and whether one can no longer reach it.
// The caller holds b.mu.
func (b *ballot) outcome() (won, lost bool) {
	won = true
	for _, group := range b.groups {
		yes, pending := 0, 0
		for _, s := range group {
			if vote, voted := b.votes[s.ID]; !voted {
				pending++
			} else if vote {
				yes++
			}
		}
		won = won && yes > len(group)/2
		lost = lost || yes+pending <= len(group)/2
	}
	return won, lost
}
