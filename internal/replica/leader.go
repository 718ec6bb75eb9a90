package replica

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
)

// leader is the leader as one node knows it.
type leader struct {
	id      raft.ServerID
	term    uint64
	address string // peer address
	client  string // client address, once known
	serving bool   // this node leads, and its manager has been told
}

// heard returns a channel that is closed when the leader changes.
func (r *Replica) heard() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.news
}

func (r *Replica) known() leader {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leader
}

// setLeader changes the known leader, and wakes everybody who waits for news.
func (r *Replica) setLeader(change func(*leader)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.leader
	if change(&r.leader); r.leader != before {
		r.tellNews()
	}
	if l := r.leader; l.id != "" {
		if n := len(r.terms); n > 0 && r.terms[n-1].Term == l.term && r.terms[n-1].Leader != peer.Name(l.id) {
			r.terms = r.terms[:n-1] // that was the leader of the term before, see hears
		}
		if n := len(r.terms); n == 0 || l.term > r.terms[n-1].Term {
			r.terms = append(r.terms, lease.Term{Term: l.term, Leader: peer.Name(l.id), SeenAt: time.Now()})
			r.terms = r.terms[max(len(r.terms)-keptTerms, 0):]
		}
	}
	if r.leader.id != before.id || r.leader.serving != before.serving {
		r.endLed()
		r.led, r.endLed = context.WithCancel(context.Background())
	}
}

const keptTerms = 16

// Terms returns the last terms whose leader this node has known since it
// started, oldest first.
func (r *Replica) Terms() []lease.Term {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.terms)
}

// tellNews is called with r.mu held.
func (r *Replica) tellNews() {
	close(r.news)
	r.news = make(chan struct{})
}

// findLeader follows which node leads, and asks it for its client address.
func (r *Replica) findLeader() {
	defer r.group.Done()
	heard := make(chan raft.Observation, 1)
	observer := raft.NewObserver(heard, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	r.raft.RegisterObserver(observer)
	defer r.raft.DeregisterObserver(observer)
	again := time.NewTicker(100 * time.Millisecond)
	defer again.Stop()
	for {
		term := r.raft.CurrentTerm()
		address, id := r.raft.LeaderWithID()
		if r.raft.CurrentTerm() != term { // whose leader is it?
			continue
		}
		if id != r.self {
			r.hears(leader{id: id, term: term, address: string(address)})
		}
		if l := r.known(); l.id != "" && l.id != r.self && l.client == "" {
			if about, err := r.peers.About(peer.Endpoint{ID: l.id, Address: l.address}, time.Second); err == nil {
				r.setLeader(func(now *leader) {
					if now.id == l.id {
						now.client = about.GetClientAddress()
					}
				})
			}
		}
		select {
		case <-heard:
		case <-again.C:
		case <-r.closing:
			return
		}
	}
}

// hears takes over what raft says of another leader. For a moment that may be the
// leader of the term before, whose last heartbeat raft handles beside its election: so
// it does not end this node's own term. While raft waits for the disk, heartbeats tell of
// later terms than it knows: see SetHeartbeatHandler.
func (r *Replica) hears(of leader) {
	r.setLeader(func(l *leader) {
		if l.serving && l.term >= of.term || l.term > of.term {
			return
		}
		if l.id != of.id || l.address != of.address || of.id != "" && l.term != of.term {
			*l = of
		}
	})
}

// Leader waits until a leader is known. It returns a connection on which the
// leader takes forwarded calls, nil when this node leads, and a context that
// ends when it is no longer known to lead. Each lane has its own connection, so
// that a full lane holds up no other.
func (r *Replica) Leader(ctx context.Context, lane int) (grpc.ClientConnInterface, context.Context, error) {
	for {
		r.mu.Lock()
		news, l, led, err := r.news, r.leader, r.led, r.err
		r.mu.Unlock()
		switch {
		case err != nil:
			return nil, nil, lease.ErrNotLeader
		case l.serving:
			return nil, led, nil
		case l.id != "" && l.id != r.self:
			conn, err := r.peers.Conn(peer.Endpoint{ID: l.id, Address: l.address}, peer.KindForward, lane)
			return conn, led, err
		}
		select {
		case <-news:
		case <-ctx.Done():
			return nil, nil, lease.ErrNotLeader
		case <-r.closing:
			return nil, nil, lease.ErrNotLeader
		}
	}
}
