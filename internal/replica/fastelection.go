package replica

import (
	"errors"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
)

// Raft looks whether the leader is silent only at random moments, one to two election
// timeouts apart, and whoever still has a leader supports no candidate. So after a
// leader's death it takes two to three timeouts until most members have given it up.
// If a leader's process has certainly ended, hasten makes raft look in time.

// hasten is called when a connection from the leader has ended. If nothing listens at
// the leader's address any more, it begins an election once the election timeout has
// passed. The election itself is raft's, with its round before the vote, in which
// members that hear the leader refuse.
func (r *Replica) hasten(leader raft.ServerID) {
	if !r.hastening.CompareAndSwap(false, true) {
		return
	}
	defer r.hastening.Store(false)
	noticed := time.Now() // the same moment for all members, which their last heartbeats are not
	s, ok := r.server(leader)
	if !ok || !r.gone(peer.EndpointOf(s)) {
		return
	}
	// The members stand one after the other, the one with the longest log last: it
	// wins, as the others have given up the leader by then. At the same time they would
	// all vote for themselves.
	timeout := r.cfg.ElectionTimeout
	after := timeout + time.Duration(r.before(leader))*timeout/8
	if !r.sleep(time.Until(noticed.Add(after))) {
		return
	}
	if _, now := r.raft.LeaderWithID(); now != leader || r.raft.State() != raft.Follower || time.Since(r.raft.LastContact()) < timeout {
		return
	}
	r.lookForLeader()
}

// lookForLeader makes raft look at once whether there is a leader, and stand for
// election if there is none. Raft does so when its timeout becomes shorter. A node that
// leads by now goes on, which it would not if it were sent a TimeoutNow.
func (r *Replica) lookForLeader() {
	config := r.raft.ReloadableConfig()
	longer := config
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	for _, c := range []raft.ReloadableConfig{longer, config} {
		if err := r.raft.ReloadConfig(c); err != nil {
			r.logger.Warn("raft looks for a leader only after its timeout", zap.Error(err))
			return
		}
	}
}

// gone reports whether a member's process has certainly ended: its machine refuses
// connections to its port.
func (r *Replica) gone(member peer.Endpoint) bool {
	for range 5 { // its port may be closed a moment after its connections
		err := r.peers.Probe(member, r.cfg.ElectionTimeout/2)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
		if err == nil || !r.sleep(10*time.Millisecond) {
			return false
		}
	}
	return false
}

// before counts the other voters that are to stand for election before this one, when
// the leader has gone: those with a shorter log.
func (r *Replica) before(leader raft.ServerID) (n int) {
	own := r.raft.LastIndex()
	for _, s := range r.configuration().Servers.Servers {
		if s.Suffrage != raft.Voter || s.ID == r.self || s.ID == leader {
			continue
		}
		about, err := r.peers.About(peer.EndpointOf(s), r.cfg.ElectionTimeout/4)
		if last := about.GetLastIndex(); err == nil && (last < own || last == own && s.ID < r.self) {
			n++
		}
	}
	return n
}

// sleep reports false when this node stops meanwhile.
func (r *Replica) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-r.peers.Context().Done():
		return false
	}
}
