package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// successors is rankSuccessors for this node's voters and term. minIndex must date from before the query,
// because the log grows while that waits for a silent member.
func (c *core) successors(answers map[raft.ServerID]*peerpb.AboutResponse, minIndex uint64) []raft.Server {
	return rankSuccessors(voters(c.configuration().Servers), answers, c.raft.CurrentTerm(), minIndex)
}

// caughtUpIndex returns the index from which a member counts as caught up.
func (c *core) caughtUpIndex() uint64 {
	last := c.raft.LastIndex()
	return last - min(c.maxLag(), last)
}

// rankSuccessors returns the voters that have answered, and have reached the leader's term and minIndex.
// The best next leader comes first: one whose disk is not much slower than the fastest, then the one
// with the longest log, because only that one is sure to win, and then the one with the fastest disk.
func rankSuccessors(voters []raft.Server, answers map[raft.ServerID]*peerpb.AboutResponse, term, minIndex uint64) []raft.Server {
	ranked := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool {
		about := answers[s.ID]
		return about == nil || about.GetTerm() < term || about.GetLastIndex() < minIndex
	})
	if len(ranked) == 0 {
		return nil
	}
	syncTime := func(s raft.Server) time.Duration { return syncTimeOf(answers[s.ID]) }
	bySyncTime := func(a, b raft.Server) int { return cmp.Compare(syncTime(a), syncTime(b)) }
	slices.SortStableFunc(ranked, bySyncTime)
	fast := 1
	for fast < len(ranked) && !isMuchSlower(syncTime(ranked[fast]), syncTime(ranked[0])) {
		fast++
	}
	slices.SortStableFunc(ranked[:fast], func(a, b raft.Server) int {
		return cmp.Compare(answers[b.ID].GetLastIndex(), answers[a.ID].GetLastIndex())
	})
	return ranked
}
