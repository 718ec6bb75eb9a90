package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// transferTarget returns the voter named id or, if that is "", the best successor. It must have caught
// up, because raft blocks all changes until then.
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
	var ranked []raft.Server
	minIndex := m.caughtUpIndex()
	if id == "" {
		ranked = m.successors(m.probeOthers(others, 2*diskCheckInterval), minIndex)
	}
	if len(ranked) == 0 {
		ranked = m.successors(m.live(others, 1), minIndex)
	}
	for _, s := range ranked {
		if !m.transport.isUnreachable(s.ID) && m.reachesMajority(s) {
			return s, nil
		}
	}
	if id != "" {
		return to, memberError(id, "it cannot become the leader: it is not responding, has not caught up, or cannot reach a majority")
	}
	return to, memberError("", "no other voter is responding, has caught up and reaches a majority")
}

// reachesMajority reports whether a successor reaches enough voters to win its election. Otherwise a transfer would
// only end this node's term, and so would every retry.
func (m *membership) reachesMajority(successor raft.Server) bool {
	votes := 2 // its own and this node's
	if votes >= m.quorum() {
		return true
	}
	others := without(without(voters(m.configuration().Servers), m.self), successor.ID)
	reached := make(chan bool, len(others))
	for _, s := range others {
		started := m.peers.Go(func() {
			_, err := m.peers.AboutVia(peer.EndpointOf(successor), peer.EndpointOf(s), time.Second, false)
			reached <- err == nil
		})
		if !started {
			return false
		}
	}
	for pending := len(others); pending > 0 && votes < m.quorum(); pending-- {
		if <-reached {
			votes++
		}
	}
	return votes >= m.quorum()
}

// syncsPerTransfer is how many syncs each step of a transfer may take.
const syncsPerTransfer = 4

// transfer transfers leadership and returns the new leader's name. isNeeded, unless it is nil, can call the transfer
// off after the disks have been tested, which takes long if they are slow.
func (m *membership) transfer(id string, isNeeded func() bool) (string, error) {
	m.life.sleep(m.cfg.ElectionTimeout - time.Since(m.failedAt)) // lets the renewals through that the last attempt has held up
	to, err := m.transferTarget(id)
	if err != nil {
		return "", err
	}
	syncTime, err := m.testDisks(to)
	if err != nil {
		return "", err
	}
	if isNeeded != nil && !isNeeded() {
		return "", memberError(peer.Name(to.ID), "its disk is no longer much faster than the leader's")
	}
	term := m.raft.CurrentTerm()
	if err := m.endTerm(to, syncsPerTransfer*syncTime); err != nil {
		m.failedAt = time.Now()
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
		if l.serving && l.term > term {
			return "", memberError(peer.Name(to.ID), "it did not win the election, and the previous leader was elected again")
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

// endTerm runs raft's transfer, which gets extra time for slow disks. Renewals pause meanwhile, but only for an
// election timeout, because a disk that hangs now may block the transfer for good.
func (m *membership) endTerm(to raft.Server, extra time.Duration) error {
	m.leadership.prepareHandover()
	defer m.leadership.setLeaving(nil)
	m.setRaftElectionTimeout(m.cfg.ElectionTimeout + extra) // raft limits a transfer by it
	defer m.setRaftElectionTimeout(m.cfg.ElectionTimeout)
	m.confirmer.transferring.Store(true)
	defer m.confirmer.transferring.Store(false)
	defer time.AfterFunc(m.cfg.ElectionTimeout, func() { m.confirmer.transferring.Store(false) }).Stop()
	return m.wait(func() raft.Future { return m.raft.LeadershipTransferToServer(to.ID, to.Address) })
}

// hungSync is the sync time at which a transfer gives up, in time for a client's attempt to get the reason.
const hungSync = 4 * time.Second

// testDisks waits until a new entry is committed and on the target's disk, and returns how long that
// took. Without working disks, a transfer would end this node's term and elect nobody. A target with a
// far slower disk would interrupt the renewals for long, and then lose the election or hand over again.
func (m *membership) testDisks(to raft.Server) (time.Duration, error) {
	began, term, index := time.Now(), m.raft.CurrentTerm(), m.raft.LastIndex()+1
	m.raft.Barrier(hungSync)
	for pause := time.Millisecond; m.life.sleep(pause) && m.leadsIn(term); pause = min(2*pause, 50*time.Millisecond) {
		about, _ := m.peers.About(peer.EndpointOf(to), time.Second)
		own, theirs := m.disk.SyncTime(), syncTimeOf(about)
		stored := about.GetLastIndex() >= index
		measured := stored || about.GetWriting() // otherwise its sync time may be old
		switch {
		case measured && m.isTooSlowToSucceed(theirs, own):
			return 0, memberError(peer.Name(to.ID), "it cannot become the leader: its disk hangs or is much slower than the leader's; choose another member")
		case stored && m.raft.CommitIndex() >= index:
			return time.Since(began), nil
		case m.disk.Writing() > hungSync, time.Since(began) > max(hungSync, syncsPerTransfer*own):
			return 0, memberError(peer.Name(to.ID), "it cannot become the leader: new entries are not being stored; check the disks with distlock cluster status")
		}
	}
	return 0, m.notLeader()
}

func (c *core) isTooSlowToSucceed(successorsSync, leadersSync time.Duration) bool {
	return successorsSync > c.cfg.ElectionTimeout/4 && isMuchSlower(successorsSync, leadersSync)
}

var (
	errSlowSuccessor     = errors.New("its disk has become much slower than the leader's")
	errStoppingSuccessor = errors.New("it is shutting down")
)

// Retire keeps this node from becoming the leader while its server shuts down, unless no other member can.
func (r *Replica) Retire() { r.retired.Store(true) }

// takeOver handles the TimeoutNow that ends a transfer. The message has no term, and would depose any leader
// however late it arrives, so this node first asks the sender whether the transfer is still under way.
func (in *inbox) takeOver(request *raft.TimeoutNowRequest) (any, error) {
	node, sender := in.node, peer.Endpoint{ID: raft.ServerID(request.ID), Address: string(request.Addr)}
	about, err := node.peers.About(sender, node.cfg.ElectionTimeout/4)
	switch {
	case node.retired.Load():
		return nil, errStoppingSuccessor
	case err != nil:
		if _, leader := node.raft.LeaderWithID(); leader != sender.ID {
			return nil, errObsolete
		}
	case about.GetSuccessor() != string(node.self):
		return nil, errObsolete
	case node.isTooSlowToSucceed(node.disk.SyncTime(), syncTimeOf(about)):
		return nil, errSlowSuccessor
	}
	return in.call(request, nil)
}
