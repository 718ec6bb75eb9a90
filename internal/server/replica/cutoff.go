package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// checkLink finds out whether the leader has fallen silent only for this node, or for a minority. The renewals that
// it forwards cannot wait for the election timeout, which would make those with a short TTL late.
func (e *elector) checkLink(leader raft.ServerID) {
	timeout := e.cfg.ElectionTimeout
	_, tenure, _ := e.leader.watch()
	switch silence := e.leaderSilence(); {
	case silence < timeout/3:
		e.leader.setCutOff(tenure, false)
	case silence+timeout/4 < e.toleratedSilence(leader): // the query does not delay an election
		answers := e.queryOthers(without(voters(e.configuration().Servers), leader), timeout/4)
		isStillSilent := e.leaderSilence() >= silence // a node that was frozen finds heartbeats waiting
		e.leader.setCutOff(tenure, isStillSilent && (e.lacksMajority(answers) || anyHearsLeader(answers)))
	}
}

// leaderSilence returns how long ago a leader last called, or this node stopped leading.
func (c *core) leaderSilence() time.Duration {
	silence := time.Since(c.raft.LastContact())
	if beat := c.transport.heartbeat.Load(); beat != nil { // raft does not see those of a later term while its disk hangs
		silence = min(silence, time.Since(beat.at))
	}
	return silence
}

// hearsLeader reports whether this node leads, or has not missed a heartbeat from its leader.
func (c *core) hearsLeader() bool {
	l := c.leader.get()
	return l.isSelf || (l.id != "" && c.leaderSilence() < c.cfg.ElectionTimeout/4)
}

func anyHearsLeader(answers map[raft.ServerID]*peerpb.AboutResponse) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(answers)), (*peerpb.AboutResponse).GetHasLeader)
}

func (e *elector) lacksMajority(answers map[raft.ServerID]*peerpb.AboutResponse) bool {
	return len(answers)+1 < e.quorum()
}
