package replica

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// Confirm implements lease.Log. It asks the voters for their terms after the
// call began. If a majority is still in this node's term, nobody had been
// elected in a later one: an election needs a majority that has persisted the
// later term, and two majorities share a voter. Raft's own VerifyLeader does
// not prove it: it counts non-voters, and acknowledgements that were under way
// before it was called.
//
// A lone voter leads as long as it is not told otherwise: no other voter could
// have elected somebody else.
func (r *Replica) Confirm(term uint64, done func(error)) {
	if !r.leads(term) {
		done(lease.ErrNotLeader)
		return
	}
	latest := r.configuration()
	groups := [][]raft.Server{voters(latest.Servers)}
	if latest.Index > r.raft.CommitIndex() {
		// During a change of the members, both the old and the new members may
		// elect a leader.
		r.mu.Lock()
		groups = append(groups, voters(r.committed.Servers))
		r.mu.Unlock()
	}
	b := &ballot{r: r, term: term, done: done}
	asked := make(map[raft.ServerID]bool)
	b.mu.Lock()
	for _, g := range groups {
		b.counts = append(b.counts, newCount(g))
	}
	b.add(r.self, true)
	b.mu.Unlock()
	if b.decided() {
		return
	}
	for _, g := range groups {
		for _, s := range g {
			if s.ID == r.self || asked[s.ID] {
				continue
			}
			asked[s.ID] = true
			if !r.peers.Go(func() { b.vote(s.ID, r.asksTerm(s) == term) }) {
				b.vote(s.ID, false)
			}
		}
	}
}

// leads reports whether this node leads in term, as far as it knows.
func (r *Replica) leads(term uint64) bool {
	return r.raft.State() == raft.Leader && r.raft.CurrentTerm() == term &&
		!r.transferring.Load() && !r.stalled.Load() && r.Err() == nil
}

// confirmWithin bounds how long a voter may take to answer with its term.
const confirmWithin = time.Second

// asksTerm asks a voter for its term; 0 when it does not answer.
func (r *Replica) asksTerm(voter raft.Server) uint64 {
	ctx, cancel := context.WithTimeout(r.peers.Context(), confirmWithin)
	defer cancel()
	conn, err := r.peers.Conn(peer.EndpointOf(voter), peer.KindPeer, 0)
	if err != nil {
		return 0
	}
	resp, err := peerpb.NewPeerServiceClient(conn).Term(ctx, &peerpb.TermRequest{})
	if err != nil {
		return 0
	}
	return resp.GetTerm()
}

func voters(c raft.Configuration) []raft.Server {
	var list []raft.Server
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			list = append(list, s)
		}
	}
	return list
}

// ballot counts the answers of one round.
type ballot struct {
	r    *Replica
	term uint64

	mu     sync.Mutex
	counts []*count
	done   func(error) // nil once called
}

// count counts the votes of one configuration's voters.
type count struct {
	members map[raft.ServerID]bool
	need    int // votes still needed for a majority
	left    int // voters that have not answered
}

func newCount(voters []raft.Server) *count {
	c := &count{members: make(map[raft.ServerID]bool), need: len(voters)/2 + 1, left: len(voters)}
	for _, s := range voters {
		c.members[s.ID] = true
	}
	return c
}

func (b *ballot) vote(id raft.ServerID, same bool) {
	b.mu.Lock()
	b.add(id, same)
	b.mu.Unlock()
	b.decided()
}

func (b *ballot) add(id raft.ServerID, same bool) {
	for _, c := range b.counts {
		if !c.members[id] {
			continue
		}
		if c.left--; same {
			c.need--
		}
	}
}

// outcome reports whether every configuration has its majority, and whether one
// cannot reach it any more. The caller holds b.mu.
func (b *ballot) outcome() (won, lost bool) {
	won = true
	for _, c := range b.counts {
		won = won && c.need <= 0
		lost = lost || c.need > c.left
	}
	return won, lost
}

// decided calls done when the round is decided, and reports whether it is. This
// node's own vote counts only if it still leads in the term.
func (b *ballot) decided() bool {
	b.mu.Lock()
	done := b.done
	won, lost := b.outcome()
	if done == nil || !won && !lost {
		b.mu.Unlock()
		return done == nil
	}
	b.done = nil
	b.mu.Unlock()
	if won && b.r.leads(b.term) {
		done(nil)
	} else {
		done(lease.ErrNotLeader)
	}
	return true
}
