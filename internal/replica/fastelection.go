package replica

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
)

// fastElection shortens a failover when the leader's process has certainly exited. Raft checks
// for a silent leader only at random moments, one to two election timeouts apart, and a member
// that still has a leader supports no candidate. So it normally takes two to three timeouts
// until a majority has given up on a dead leader.
type fastElection struct {
	*core
	running atomic.Bool
}

// run is called when a connection from the leader closes. If nothing is listening at the
// leader's address, it starts an election once the election timeout has passed. Raft runs the
// election as usual, including the pre-vote, which members still in contact with the leader
// reject.
func (f *fastElection) run(leader raft.ServerID) {
	if !f.running.CompareAndSwap(false, true) {
		return
	}
	defer f.running.Store(false)
	noticed := time.Now() // the same moment on all members, unlike their last heartbeats
	if s, ok := f.server(leader); !ok || !f.hasExited(peer.EndpointOf(s)) {
		return
	}
	// Members take turns, because simultaneous candidates would all vote for themselves. The one
	// with the longest log goes last and wins: by then the others have given up on the leader.
	timeout := f.cfg.ElectionTimeout
	delay := timeout + time.Duration(f.rank(leader))*timeout/8
	if !f.life.sleep(time.Until(noticed.Add(delay))) {
		return
	}
	if _, now := f.raft.LeaderWithID(); now == leader && f.raft.State() == raft.Follower && time.Since(f.raft.LastContact()) >= timeout {
		f.triggerElection()
	}
}

// hasExited reports whether a member's host refuses connections to its port.
func (f *fastElection) hasExited(member peer.Endpoint) bool {
	for range 5 { // the port may close a moment after the connections
		err := f.peers.Probe(member, f.cfg.ElectionTimeout/2)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
		if err == nil || !f.life.sleep(10*time.Millisecond) {
			return false
		}
	}
	return false
}

// rank counts the voters whose turn comes before this node's: those with a shorter log.
func (f *fastElection) rank(leader raft.ServerID) (n int) {
	own := f.raft.LastIndex()
	for id, about := range f.queryOthers(without(voters(f.configuration().Servers), leader), f.cfg.ElectionTimeout/4) {
		if last := about.GetLastIndex(); last < own || last == own && id < f.self {
			n++
		}
	}
	return n
}

// triggerElection makes raft check for a leader immediately, and start an election if there is
// none. Raft does that whenever its timeout is shortened. Unlike TimeoutNow, this does not
// depose a node that has become the leader in the meantime.
func (c *core) triggerElection() {
	config := c.raft.ReloadableConfig()
	longer := config
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	if err := errors.Join(c.raft.ReloadConfig(longer), c.raft.ReloadConfig(config)); err != nil {
		c.logger.Warn("failed to trigger an election; raft will wait for its timeout", zap.Error(err))
	}
}
