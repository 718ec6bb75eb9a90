package replica

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
)

// Leadership implements lease.Log.
func (r *Replica) Leadership() <-chan lease.Leadership { return r.leadership }

// watch turns raft's leadership into the manager's: this node leads only once
// everything before the term is applied, and not while the disk stalls.
func (r *Replica) watch() {
	defer r.group.Done()
	defer close(r.leadership)
	defer func() {
		if r.disk.Over() { // raft's loop has ended: whoever waits to be heard by it must not
			r.endRaft()
		}
	}()
	changes := r.raft.LeaderCh()
	var told lease.Leadership
	for first := true; ; first = false {
		news := r.heard()
		var again <-chan time.Time
		state := lease.Leadership{Hint: r.known().client}
		if r.raft.State() == raft.Leader && !r.stalled.Load() {
			term := r.raft.CurrentTerm()
			if told.Leader && told.Term == term {
				state = told
				state.Leaving = r.handingOver()
			} else if err := r.settled(); err == nil && r.raft.CurrentTerm() == term && r.raft.State() == raft.Leader && !r.stalled.Load() {
				state = lease.Leadership{Leader: true, Term: term}
				if c := r.configuration(); c.Index <= r.raft.CommitIndex() { // everything before the barrier is committed
					r.commit(c)
				}
			} else {
				again = time.After(20 * time.Millisecond)
			}
		}
		if state != told || first && state.Leader {
			if !state.Leader {
				r.setServing(state) // before the manager knows, so that calls wait for the next leader
			}
			select {
			case r.leadership <- state:
			case <-r.closing:
				return
			}
			gained := state.Leader && (!told.Leader || told.Term != state.Term)
			told = state
			if gained {
				r.setServing(state)
				r.group.Add(1)
				go r.settleIn(state.Term)
			}
		}
		select {
		case <-r.closing:
			return
		case <-changes:
		case <-news:
		case <-again:
		}
	}
}

// handingOver returns the channel on which the manager says that it is ready for
// a hand-over; nil while none is prepared.
func (r *Replica) handingOver() chan<- struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaving
}

// prepareHandOver lets the manager record the time left of leases; the next
// leader would give them their full TTL again. It waits for that, but not for
// long: the hand-over goes on without it.
func (r *Replica) prepareHandOver() {
	ready := make(chan struct{}, 1)
	r.setLeaving(ready)
	select {
	case <-ready:
	case <-time.After(prepareWithin):
	case <-r.closing:
	}
}

const prepareWithin = 500 * time.Millisecond

func (r *Replica) setLeaving(ready chan<- struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaving = ready
	r.tellNews()
}

func (r *Replica) setServing(state lease.Leadership) {
	r.setLeader(func(l *leader) {
		if l.serving = state.Leader; l.serving {
			r.hasLed.Store(true)
			l.id, l.term, l.address, l.client = r.self, state.Term, r.cfg.PeerAddress, r.cfg.ClientAddress
		} else if l.id == r.self {
			*l = leader{}
		}
	})
}

// settled returns once everything before this leader's term is applied and the
// cluster has an id. A new cluster gets its id before it answers anybody: so
// from the first answer on, a holder can tell it from another cluster. A node that
// begins alone begins at the highest level.
func (r *Replica) settled() error {
	if err := r.wait(func() raft.Future { return r.raft.Barrier(0) }); err != nil || r.ClusterID() != "" {
		return err
	}
	first := note{ClusterID: peer.RandomID()}
	if len(r.configuration().Servers.Servers) == 1 {
		first.Level = r.newest
	}
	return r.raise(first)
}

// settleIn does what may be left to do for a new leader: record the peer
// address of a node that was alone before, and raise the level.
func (r *Replica) settleIn(term uint64) {
	defer r.group.Done()
	if r.hasPort() {
		if r.cfg.Moved[r.nodeID] != r.cfg.PeerAddress { // otherwise recordMoves does it
			r.recordAddress()
		}
		if len(r.cfg.Moved) > 0 {
			r.group.Add(1)
			go r.recordMoves(term)
		}
	}
	r.raiseLevel(term)
}

// recordAddress tells the other members a new peer address of this node.
func (r *Replica) recordAddress() {
	r.members.Lock()
	defer r.members.Unlock()
	for _, s := range r.configuration().Servers.Servers {
		if s.ID == r.self && string(s.Address) != r.cfg.PeerAddress {
			if err := r.wait(func() raft.Future { return r.raft.AddVoter(s.ID, raft.ServerAddress(r.cfg.PeerAddress), 0, 0) }); err != nil {
				r.logger.Warn("the new peer address could not be recorded", zap.Error(err))
			}
		}
	}
}

// stallAfter is how long a write may take before another member should lead.
func (r *Replica) stallAfter() time.Duration { return max(time.Second, 4*r.cfg.ElectionTimeout) }

func (r *Replica) voters() int {
	n := 0
	for _, s := range r.configuration().Servers.Servers {
		if s.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// configured handles a committed logstore.Configuration, on the goroutine that applies.
func (r *Replica) configured(index uint64, c raft.Configuration) {
	r.commit(logstore.Configuration{Index: index, Servers: c})
	if r.hasPort() {
		r.peers.Retain(c)
	}
	for _, s := range c.Servers {
		if s.ID == r.self {
			return
		}
	}
	// Either the configuration is older than this node's membership, or this node
	// was removed.
	select {
	case r.suspects <- struct{}{}:
	default:
	}
}

func (r *Replica) commit(c logstore.Configuration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.Index >= r.committed.Index {
		r.committed = c
	}
}

// learned handles an applied note, on the goroutine that applies.
func (r *Replica) learned(n note) {
	r.mu.Lock()
	r.note = n
	r.mu.Unlock()
	switch ours := r.ClusterID(); {
	case n.ClusterID == "", n.ClusterID == ours && r.begun(): // a snapshot may be older than the cluster's id
	case ours == "", n.ClusterID == ours:
		if err := r.saveIdentity(func(id *identity) { id.ClusterID, id.Begun, id.List = n.ClusterID, true, nil }); err != nil {
			r.fail(fmt.Errorf("cannot write who this node is: %w", datadir.Cause(err)))
		}
	default:
		r.fail(fmt.Errorf("the log is of cluster %s, the data directory of %s", n.ClusterID, ours))
	}
}
