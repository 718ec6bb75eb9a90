package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// checkQuorum rejects a change after which nothing could be committed: a majority of the resulting
// voters must be live, and store new entries. One of them may still fail a moment later.
func (m *membership) checkQuorum(next []raft.Server, id string) error {
	quorum := len(next)/2 + 1
	live := m.live(next, quorum)
	if len(live) >= quorum {
		return m.checkDisks(next, live, id)
	}
	missing := slices.DeleteFunc(slices.Clone(next), func(s raft.Server) bool { return live[s.ID] != nil })
	remedy := "bring back or remove %s first"
	current := voters(m.configuration().Servers)
	if len(m.live(current, 0)) <= len(current)/2 { // a removal needs a majority too
		remedy = "bring back %s first, or see distlock cluster recover --help if most members are lost for good"
	}
	problem := fmt.Sprintf("only %d of the %d voters after this change are responding and caught up, so no locks could be granted: ", len(live), len(next))
	return &lease.MemberError{ID: id, Temporary: true, Msg: problem + fmt.Sprintf(remedy, joinNames(missing))}
}

// checkDisks waits until a majority of the resulting voters has stored more entries than live shows. It appends
// one for that purpose, because a member whose disk hangs still responds, and stays caught up in an idle cluster.
func (m *membership) checkDisks(next []raft.Server, live map[raft.ServerID]*peerpb.AboutResponse, id string) error {
	deadline, term := time.Now().Add(hungSync), m.raft.CurrentTerm()
	m.raft.Barrier(hungSync)
	waiting := slices.DeleteFunc(without(next, m.self), func(s raft.Server) bool { return live[s.ID] == nil })
	for pause := time.Millisecond; len(live)-len(waiting) <= len(next)/2; pause = min(2*pause, 50*time.Millisecond) {
		if !m.life.sleep(pause) || !m.leadsIn(term) {
			return m.notLeader()
		}
		if time.Now().After(deadline) {
			return &lease.MemberError{ID: id, Temporary: true, Msg: "no locks could be granted after this change, because new entries are not being stored on " +
				joinNames(waiting) + ": find the disk that hangs with distlock doctor, and repair it or remove its member first"}
		}
		answers := m.queryOthers(waiting, time.Second)
		waiting = slices.DeleteFunc(waiting, func(s raft.Server) bool { return answers[s.ID].GetLastIndex() > live[s.ID].GetLastIndex() })
	}
	return nil
}

func joinNames(servers []raft.Server) string {
	var names []string
	for _, s := range servers {
		names = append(names, peer.Name(s.ID))
	}
	return strings.Join(names, ", ")
}

// live returns the state of each server that responds in this node's term and has
// caught up. It retries for up to a second until there are enough, because some servers have not
// seen the new term right after an election.
func (m *membership) live(servers []raft.Server, enough int) map[raft.ServerID]*peerpb.AboutResponse {
	for deadline := time.Now().Add(time.Second); ; {
		live := make(map[raft.ServerID]*peerpb.AboutResponse)
		term, minIndex := m.raft.CurrentTerm(), m.caughtUpIndex()
		if contains(servers, m.self) {
			live[m.self] = m.about()
		}
		for id, about := range m.queryOthers(servers, time.Second) {
			if about.GetTerm() == term && about.GetLastIndex() >= minIndex {
				live[id] = about
			}
		}
		if len(live) >= enough || time.Now().After(deadline) || !m.life.sleep(50*time.Millisecond) {
			return live
		}
	}
}
