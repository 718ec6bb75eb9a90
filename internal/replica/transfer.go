package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/peer"
)

// transferTarget returns the voter named id or, if that is "", the one with the longest log. It
// must be live, because raft blocks all changes until the target has caught up.
func (m *membership) transferTarget(id string) (to raft.Server, err error) {
	others := without(voters(m.configuration().Servers), m.self)
	if len(others) == 0 {
		return to, memberError("", "there is no other voter to transfer leadership to")
	}
	if id != "" {
		others = slices.DeleteFunc(others, func(s raft.Server) bool { return string(s.ID) != id && peer.Name(s.ID) != id })
		if len(others) == 0 {
			return to, memberError(id, "there is no such voter")
		}
	}
	live := m.live(others, 1)
	for _, s := range others {
		if last, ok := live[s.ID]; ok && !m.transport.isUnreachable(s.ID) && (to.ID == "" || last > live[to.ID]) {
			to = s
		}
	}
	switch {
	case to.ID != "":
		return to, nil
	case id != "":
		return to, memberError(id, "it cannot become the leader: it is not responding or has not caught up")
	}
	return to, memberError("", "no other voter is responding and has caught up")
}

// syncsPerTransfer is how many syncs each step of a transfer may take.
const syncsPerTransfer = 4

// transfer transfers leadership and returns the new leader's name.
func (m *membership) transfer(id string) (string, error) {
	to, err := m.transferTarget(id)
	if err != nil {
		return "", err
	}
	syncTime, err := m.testDisks(to)
	if err != nil {
		return "", err
	}
	m.leadership.prepareHandover()
	defer m.leadership.setLeaving(nil)
	m.setRaftElectionTimeout(m.cfg.ElectionTimeout + syncsPerTransfer*syncTime) // raft limits a transfer by it
	defer m.setRaftElectionTimeout(m.cfg.ElectionTimeout)
	m.confirmer.transferring.Store(true)
	defer m.confirmer.transferring.Store(false)
	if err := m.wait(func() raft.Future { return m.raft.LeadershipTransferToServer(to.ID, to.Address) }); err != nil {
		if errors.Is(err, raft.ErrNotLeader) {
			return "", m.notLeader()
		}
		return "", memberError(peer.Name(to.ID), fmt.Sprintf("leadership transfer failed: %v", err))
	}
	// Raft returns once the target has been notified. Wait until it leads.
	for timeout := time.After(changeTimeout + syncsPerTransfer*syncTime); ; {
		l, _, changed := m.leader.watch()
		if l.id != "" && l.id != m.self {
			return peer.Name(l.id), nil
		}
		select {
		case <-changed:
		case <-timeout:
			return "", memberError(id, "leadership was transferred, but no new leader is known yet")
		case <-m.life.stopping:
			return "", m.notLeader()
		}
	}
}

// testDisks waits until a new entry is committed and on the target's disk, and returns how long that
// took. Without working disks, a transfer would end this node's term and elect nobody.
func (m *membership) testDisks(to raft.Server) (time.Duration, error) {
	const timeout = 2 * changeTimeout
	began, term, index := time.Now(), m.raft.CurrentTerm(), m.raft.LastIndex()+1
	m.raft.Barrier(timeout)
	for pause := time.Millisecond; m.life.sleep(pause) && m.leadsIn(term); pause = min(2*pause, 50*time.Millisecond) {
		about, _ := m.peers.About(peer.EndpointOf(to), time.Second)
		committed, stored := m.raft.CommitIndex() >= index, about.GetLastIndex() >= index
		switch {
		case committed && stored:
			return time.Since(began), nil
		case time.Since(began) < timeout:
		case committed:
			return 0, memberError(peer.Name(to.ID), "it cannot become the leader: it is not writing new entries; check its disk")
		default:
			return 0, memberError("", "leadership cannot be transferred while changes are not being committed; check the members' disks")
		}
	}
	return 0, m.notLeader()
}
