package replica

import (
	"errors"
	"strconv"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// elector decides when this node gives up on a leader, and when it becomes a candidate. Raft has one
// randomized timeout for everything, so it would be either too hasty with a leader that has paused, or
// too slow with one that has exited. Raft's timers keep running as a fallback, and raft alone decides
// who wins: the elector cannot affect safety.
type elector struct {
	*core
	closed chan raft.ServerID // capacity 1: a connection from this leader has closed

	// Only run's goroutine uses these.
	lost       raft.ServerID // the last leader that it gave up on
	exited     raft.ServerID // the last leader that was found to have exited or stepped down, in exitedTerm and at exitedAt
	exitedTerm uint64
	exitedAt   time.Time
	extensions time.Duration // see extendCandidacy
}

func (e *elector) run() {
	if !e.life.sleep(e.cfg.ElectionTimeout / 5) { // the cluster may have a leader that is about to call
		return
	}
	for e.awaitLeaderLoss() {
		e.replaceLeader()
	}
}

// suspectExit makes the elector check whether the leader has exited or stepped down. It does not block.
func (e *elector) suspectExit(leader raft.ServerID) {
	select {
	case e.closed <- leader:
	default:
	}
}

// awaitLeaderLoss returns once this node has no leader. It returns false if the node stops first.
func (e *elector) awaitLeaderLoss() bool {
	for !isClosed(e.life.stopping) {
		if e.isLeaderless() {
			return true
		}
		wait := e.cfg.ElectionTimeout / 10
		if _, leader := e.raft.LeaderWithID(); e.raft.State() == raft.Follower {
			e.checkLink(leader)
			left := e.toleratedSilence(leader) - time.Since(e.lastContact())
			if left <= 0 && e.forgetLeader(e.raft.CurrentTerm()) {
				e.lost = leader
				if s, ok := e.server(leader); ok { // it may run, and be needed for the next leader's majority
					e.peers.SuspectConnections(peer.EndpointOf(s))
				}
				return true
			}
			wait = min(wait, max(left, e.cfg.ElectionTimeout/100))
		}
		select {
		case leader := <-e.closed:
			term := e.raft.CurrentTerm()
			if s, ok := e.server(leader); ok && e.hasExited(peer.EndpointOf(s)) {
				e.exited, e.exitedTerm, e.exitedAt = leader, term, time.Now()
			}
		case <-time.After(wait):
		case <-e.life.stopping:
		}
	}
	return false
}

// lastContact returns when the leader was last known to be alive. When a hung write returns, raft handles
// old messages and counts them as contact. So after such a write, only a heartbeat counts.
func (e *elector) lastContact() time.Time {
	beat, hungAt := e.transport.heartbeat.Load(), e.hungAt.Load()
	if beat != nil && hungAt != nil && hungAt.After(beat.at) && beat.term == e.raft.CurrentTerm() {
		return beat.at
	}
	return e.raft.LastContact()
}

func (e *elector) isLeaderless() bool {
	_, leader := e.raft.LeaderWithID()
	return leader == "" && e.raft.State() != raft.Leader
}

// toleratedSilence is short if the leader has exited. It is not zero, because a firewall may
// reject new connections to a leader whose heartbeats still arrive.
func (e *elector) toleratedSilence(leader raft.ServerID) time.Duration {
	if leader == e.exited && e.raft.CurrentTerm() == e.exitedTerm && time.Since(e.exitedAt) < e.cfg.ElectionTimeout {
		return e.cfg.ElectionTimeout / 10
	}
	return e.cfg.ElectionTimeout
}

// hasExited reports whether a leader's host refuses connections to its port, or it says that it has stepped down.
func (e *elector) hasExited(member peer.Endpoint) bool {
	for range 5 { // the port may close a moment after the connections
		err := e.peers.Probe(member, e.cfg.ElectionTimeout/10)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}
		if err == nil {
			about, _ := e.peers.About(member, e.cfg.ElectionTimeout/10)
			return about.GetNotLeading()
		}
		if !e.life.sleep(10 * time.Millisecond) {
			return false
		}
	}
	return false
}

// fromNobody is the header of a message that this node gives raft as if a leader had sent it.
var fromNobody = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}

// forgetLeader makes raft a follower without a leader, which supports candidates. It does that with
// a heartbeat from nobody, and returns false if raft is busy.
func (e *elector) forgetLeader(term uint64) bool {
	return e.transport.inbox.inject(&raft.AppendEntriesRequest{RPCHeader: fromNobody, Term: term})
}

// replaceLeader returns once there is a leader, or the node stops.
func (e *elector) replaceLeader() {
	timeout := e.cfg.ElectionTimeout
	began := time.Now()
	term, turnsBegan := e.raft.CurrentTerm(), began
	for e.isLeaderless() {
		// The turns begin when an election ends. After a long one, it would otherwise be everybody's turn.
		if now := e.raft.CurrentTerm(); now != term || e.inElection() {
			term, turnsBegan = now, time.Now()
		}
		if time.Since(began) > timeout {
			e.lost = "" // it may be back, and needed for a majority
		}
		switch {
		case e.awaitsVotes():
			e.extendCandidacy()
		case !e.inElection():
			e.campaign(term, time.Since(turnsBegan))
		}
		pause := min(max(time.Since(turnsBegan)/4, timeout/50), timeout/4)
		if !e.life.sleep(pause) {
			return
		}
	}
}

// extendCandidacy restarts raft's election timer, which would abandon the votes that are still being
// written. Raft restarts the timer if it is woken and finds a different timeout.
func (e *elector) extendCandidacy() {
	e.extensions = e.extensions%time.Microsecond + 1
	e.setRaftElectionTimeout(e.cfg.ElectionTimeout + e.extensions)
	e.triggerElection()
}

// campaign starts an election for the term after the given one, if it is this node's turn and a
// majority would vote for it. Members take turns, because simultaneous candidates split the vote.
func (e *elector) campaign(term uint64, waited time.Duration) {
	all := voters(e.configuration().Servers)
	if !contains(all, e.self) || e.retired.Load() {
		return
	}
	if len(all) == 1 {
		e.triggerElection()
		return
	}
	answers := e.queryOthers(without(all, e.lost), e.cfg.ElectionTimeout/10) // a second silent member must cost little time
	ready, rank := e.readyVoters(all, answers)
	if len(ready)+1 < e.quorum() {
		answers = e.queryOthers(without(all, e.lost), e.cfg.ElectionTimeout/4)
		ready, rank = e.readyVoters(all, answers)
	}
	if e.lacksMajority(answers) {
		e.downSince.CompareAndSwap(nil, new(time.Now()))
	}
	exitIsOld := time.Since(e.exitedAt) > e.cfg.ElectionTimeout/4 // until then, the others may not have missed a heartbeat
	if known, tenure, _ := e.leader.watch(); known.id == "" {
		e.leader.setCutOff(tenure, e.lacksMajority(answers) || (exitIsOld && anyHearsLeader(answers)))
	}
	if waited < time.Duration(rank)*e.cfg.ElectionTimeout/4 || !e.winsPreVote(term+1, all, ready) {
		return
	}
	// Several pre-votes end together if they wait for the same slow voter, so the turns apply once more.
	e.life.sleep(time.Duration(rank) * e.cfg.ElectionTimeout / 20)
	if !e.isLeaderless() || e.inElection() || e.raft.CurrentTerm() != term {
		return
	}
	if e.isCandidate() && !e.forgetLeader(term+1) { // a candidate ignores TimeoutNow, and steps down only for a later term
		return
	}
	e.transport.inbox.inject(&raft.TimeoutNowRequest{RPCHeader: e.rpcHeader()})
}

// readyVoters returns the other voters that respond and are not waiting for their disks, and how many
// of them have their turn before this node: those with a longer log, or else a much faster disk, or else a lower ID.
func (e *elector) readyVoters(all []raft.Server, answers map[raft.ServerID]*peerpb.AboutResponse) (ready []raft.Server, rank int) {
	own := e.raft.LastIndex()
	for _, s := range all {
		about := answers[s.ID]
		if about == nil || about.GetWriting() {
			continue
		}
		ready = append(ready, s)
		winsTie := about.GetLastIndex() == own && e.losesTieTo(s.ID, syncTimeOf(about))
		if about.GetLastIndex() > own || winsTie {
			rank++
		}
	}
	return ready, rank
}

// losesTieTo orders this node and a member with an equally long log. An election waits for the winner's disk four times.
func (e *elector) losesTieTo(member raft.ServerID, syncTime time.Duration) bool {
	own := e.disk.SyncTime()
	if isMuchSlower(max(own, syncTime), min(own, syncTime)) {
		return syncTime < own
	}
	return member < e.self
}

// winsPreVote sends raft's pre-vote request to the ready voters. A voter grants it only if it has no
// leader either, and no newer log.
func (e *elector) winsPreVote(term uint64, all, ready []raft.Server) bool {
	if len(ready)+1 < e.quorum() {
		return false
	}
	request := &raft.RequestPreVoteRequest{RPCHeader: e.rpcHeader(), Term: term}
	request.LastLogIndex, request.LastLogTerm = e.lastEntry()
	granted := make(chan bool, len(ready))
	for _, s := range ready {
		e.peers.Go(func() {
			var resp raft.RequestPreVoteResponse
			err := e.transport.RequestPreVote(s.ID, s.Address, request, &resp)
			granted <- err == nil && resp.Granted
		})
	}
	missing := len(all) / 2 // besides its own
	timeout := time.After(e.cfg.ElectionTimeout / 2)
	for pending := len(ready); missing > 0 && pending >= missing; pending-- {
		select {
		case yes := <-granted:
			if yes {
				missing--
			}
		case <-timeout:
			return false
		case <-e.life.stopping:
			return false
		}
	}
	return missing == 0
}

// lastEntry returns the index and term of the last entry in the log or a snapshot.
func (c *core) lastEntry() (index, term uint64) {
	stats := c.raft.Stats() // raft exports the terms nowhere else
	number := func(key string) uint64 {
		n, _ := strconv.ParseUint(stats[key], 10, 64)
		return n
	}
	if number("last_snapshot_index") > number("last_log_index") {
		return number("last_snapshot_index"), number("last_snapshot_term")
	}
	return number("last_log_index"), number("last_log_term")
}

func (c *core) rpcHeader() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.self), Addr: []byte(c.cfg.PeerAddress)}
}

// triggerElection makes raft check for a leader immediately, and start an election if there is
// none. Raft does that whenever its timeout is shortened. Unlike TimeoutNow, this does not
// depose a node that has become the leader in the meantime.
func (c *core) triggerElection() {
	c.reloading.Lock()
	defer c.reloading.Unlock()
	config := c.raft.ReloadableConfig()
	longer := config
	longer.HeartbeatTimeout++
	longer.ElectionTimeout++
	if err := errors.Join(c.raft.ReloadConfig(longer), c.raft.ReloadConfig(config)); err != nil {
		c.logger.Warn("failed to trigger an election; raft will wait for its timeout", zap.Error(err))
	}
}

// setRaftElectionTimeout sets how long raft waits for votes, and for a transfer. It must not be below
// Config.ElectionTimeout.
func (c *core) setRaftElectionTimeout(timeout time.Duration) {
	c.reloading.Lock()
	defer c.reloading.Unlock()
	config := c.raft.ReloadableConfig()
	config.ElectionTimeout = timeout
	if err := c.raft.ReloadConfig(config); err != nil {
		c.logger.Warn("failed to adjust the election timeout", zap.Error(err))
	}
}
