package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
	"github.com/distlock/distlock/lease"
)

func (r *Replica) policy() string {
	if r.cfg.Policy == nil {
		return ""
	}
	return r.cfg.Policy()
}

// refused makes the error of a refused change of the membership; id is "" when
// it is about no member.
func refused(id, msg string) error { return &lease.MemberError{ID: id, Msg: msg} }

func isPeerAddress(text string) bool {
	host, service, err := net.SplitHostPort(text)
	port, _ := net.LookupPort("tcp", service)
	return err == nil && host != "" && port != 0
}

// AddMember makes a node a learner, or records that a member has moved to
// another peer address. id is the node's name, or its name and incarnation, as
// a node gives it when it asks for itself. cluster is the node's own cluster
// id, if it has one. It returns the cluster's id. Errors: ErrNotLeader,
// *lease.MemberError.
func (r *Replica) AddMember(id, peerAddress, cluster string) (string, error) {
	name := peer.Name(raft.ServerID(id))
	if err := checkName(name); err != nil {
		return "", refused(id, err.Error())
	}
	if !isPeerAddress(peerAddress) {
		return "", refused(name, "its peer address must be HOST:PORT")
	}
	return r.ClusterID(), r.change(func() error {
		if ours := r.ClusterID(); cluster != "" && cluster != ours {
			return refused(name, fmt.Sprintf("its data directory is of cluster %s, this is cluster %s; start it with an empty one", cluster, ours))
		}
		c := r.configuration()
		member, found := peer.Find(c.Servers, name)
		switch {
		case found && id != name && member.ID != raft.ServerID(id):
			return refused(name, fmt.Sprintf("it is a member with another data directory: if that is lost, distlock cluster remove %s first", name))
		case found && string(member.Address) == peerAddress:
			return nil
		}
		for _, s := range c.Servers.Servers {
			if string(s.Address) == peerAddress {
				return refused(name, fmt.Sprintf("%s is the peer address of %s", peerAddress, peer.Name(s.ID)))
			}
		}
		if err := r.quorumOf(voters(c.Servers), name); err != nil {
			return err
		}
		if found {
			return r.moved(member, peerAddress, c.Index)
		}
		node := peer.Endpoint{ID: raft.ServerID(id), Address: peerAddress}
		if id == name { // not asked by the node itself: ask the node for its id
			var err error
			if node.ID, err = r.whoIs(name, peerAddress); err != nil {
				return refused(name, fmt.Sprintf("it does not answer at %s as a node that waits to be added: start it there with --join (%v)", peerAddress, err))
			}
		}
		if err := r.knowsLevel(node); err != nil {
			return err
		}
		if err := r.serves(); err != nil { // it gets this history
			return err
		}
		return r.wait(func() raft.Future {
			return r.raft.AddNonvoter(node.ID, raft.ServerAddress(peerAddress), c.Index, changeWithin)
		})
	})
}

// moved records another peer address of a member, which must have left the old
// one: otherwise two processes would act as this member. Nobody else may answer at
// the new one.
func (r *Replica) moved(member raft.Server, peerAddress string, prev uint64) error {
	name := peer.Name(member.ID)
	switch {
	case member.ID != r.self && r.peers.IsAt(peer.EndpointOf(member)):
		return refused(name, fmt.Sprintf("it answers at %s: stop it there first", member.Address))
	case member.ID != r.self:
		if a, err := r.peers.Introduce(peerAddress, peer.Hello{ClusterID: r.ClusterID()}); err == nil && a.NodeID != member.ID {
			return refused(name, (&peer.WrongNodeError{Want: peer.Endpoint{ID: member.ID, Address: peerAddress}}).Error())
		}
	case peerAddress == r.cfg.PeerAddress: // it was started there
	case r.voters() == 1:
		return refused(name, fmt.Sprintf("it leads, at %s: restart it with --peer-address %s, and it records that itself", r.cfg.PeerAddress, peerAddress))
	default:
		return refused(name, fmt.Sprintf("it leads, at %s: stop it there, repeat this, and start it with --peer-address %s", r.cfg.PeerAddress, peerAddress))
	}
	if member.Suffrage == raft.Voter {
		return r.wait(func() raft.Future {
			return r.raft.AddVoter(member.ID, raft.ServerAddress(peerAddress), prev, changeWithin)
		})
	}
	return r.wait(func() raft.Future {
		return r.raft.AddNonvoter(member.ID, raft.ServerAddress(peerAddress), prev, changeWithin)
	})
}

// PromoteMember makes a learner that has caught up a voter. Errors:
// ErrNotLeader, *lease.MemberError.
func (r *Replica) PromoteMember(id string) error {
	return r.change(func() error {
		c := r.configuration()
		s, ok := peer.Find(c.Servers, id)
		switch {
		case !ok:
			return refused(id, "there is no such member; add it first")
		case s.Suffrage == raft.Voter:
			return nil
		}
		about, err := r.peers.About(peer.EndpointOf(s), time.Second)
		if err != nil {
			return refused(id, fmt.Sprintf("it does not answer at %s; promote it once it runs", s.Address))
		}
		if err := r.knowsLevel(peer.EndpointOf(s)); err != nil {
			return err
		}
		if last := r.raft.LastIndex(); about.GetAppliedIndex()+r.near() < last {
			return refused(id, fmt.Sprintf("it is %d log entries behind; promote it once it has caught up", last-about.GetAppliedIndex()))
		}
		if err := r.quorumOf(append(voters(c.Servers), s), id); err != nil {
			return err
		}
		return r.wait(func() raft.Future { return r.raft.AddVoter(s.ID, s.Address, c.Index, changeWithin) })
	})
}

// quorumOf refuses a change of the membership after which nothing could be
// committed: of the voters next, including this node, a majority must answer in
// this term and have nearly all of the log. One of them may still be lost a
// moment later.
func (r *Replica) quorumOf(next []raft.Server, id string) error {
	live := r.live(next, func(live map[raft.ServerID]uint64) bool { return len(live) > len(next)/2 })
	if len(live) > len(next)/2 {
		return nil
	}
	var silent []string
	for _, s := range next {
		if _, ok := live[s.ID]; !ok {
			silent = append(silent, peer.Name(s.ID))
		}
	}
	return &lease.MemberError{ID: id, Temporary: true, Msg: fmt.Sprintf("only %d of the %d voters that there would be answer and have caught up, and nothing could be granted: bring back or remove %s first",
		len(live), len(next), strings.Join(silent, ", "))}
}

// live asks servers for their state. For each that answers in this node's term
// and has caught up (which only the leader can tell) it returns the last index
// of that server's log. For a while it asks again until there are enough: just
// after an election some servers have not heard of the term.
func (r *Replica) live(servers []raft.Server, enough func(map[raft.ServerID]uint64) bool) map[raft.ServerID]uint64 {
	for until := time.Now().Add(askLiveWithin); ; {
		live := r.liveNow(servers)
		if enough(live) || time.Now().After(until) {
			return live
		}
		select {
		case <-time.After(askLiveWithin / 20):
		case <-r.closing:
			return live
		}
	}
}

const askLiveWithin = time.Second

func (r *Replica) liveNow(servers []raft.Server) map[raft.ServerID]uint64 {
	var mu sync.Mutex
	live := make(map[raft.ServerID]uint64)
	term, last, near := r.raft.CurrentTerm(), r.raft.LastIndex(), r.near()
	var group sync.WaitGroup
	for _, s := range servers {
		if s.ID == r.self {
			mu.Lock()
			live[s.ID] = last
			mu.Unlock()
			continue
		}
		group.Go(func() {
			about, err := r.peers.About(peer.EndpointOf(s), time.Second)
			if err == nil && about.GetTerm() == term && about.GetLastIndex()+near >= last {
				mu.Lock()
				live[s.ID] = about.GetLastIndex()
				mu.Unlock()
			}
		})
	}
	group.Wait()
	return live
}

// A member that is no further behind than this has caught up: under load some
// batches of up to 4 MiB are always on their way.
const (
	caughtUp      = 1000 // entries
	caughtUpBytes = 8 << 20
)

// near is the same, as a number of entries.
func (r *Replica) near() uint64 { return uint64(min(caughtUp, r.disk.Within(caughtUpBytes))) }

// RemoveMember removes a node from the cluster. A leader that is to remove
// itself first hands over, and returns ErrNotLeader: ask the next leader.
// Errors: ErrNotLeader, *lease.MemberError.
func (r *Replica) RemoveMember(id string) error {
	return r.change(func() error {
		c := r.configuration()
		s, ok := peer.Find(c.Servers, id)
		if !ok {
			return nil
		}
		if s.Suffrage == raft.Voter && r.voters() == 1 {
			return refused(id, "it is the only voter")
		}
		if s.ID == r.self {
			if _, err := r.transfer(""); err != nil {
				return err
			}
			return r.notLeader()
		}
		next := slices.DeleteFunc(voters(c.Servers), func(v raft.Server) bool { return v.ID == s.ID })
		if err := r.quorumOf(next, id); err != nil {
			return err
		}
		if err := r.wait(func() raft.Future { return r.raft.RemoveServer(s.ID, c.Index, changeWithin) }); err != nil {
			return err
		}
		r.logger.Info("removed a member", zap.String("node", id))
		return nil
	})
}

// TransferLeadership makes another voter lead: id or, when that is "", the
// voter whose log is longest. It returns the leader. Errors: ErrNotLeader,
// *lease.MemberError.
func (r *Replica) TransferLeadership(id string) (leader string, err error) {
	if r.raft.State() != raft.Leader {
		return "", r.notLeader()
	}
	if r.stalled.Load() { // the disk blocks raft's loop
		return "", refused("", "the disk of the leader stalls")
	}
	if id == r.nodeID || id == string(r.self) {
		return r.nodeID, nil
	}
	r.members.Lock()
	defer r.members.Unlock()
	return r.transfer(id)
}

// transfer hands over only to a voter that answers and has caught up: for
// another one raft would keep every change waiting.
func (r *Replica) transfer(id string) (string, error) {
	others := slices.DeleteFunc(voters(r.configuration().Servers), func(s raft.Server) bool { return s.ID == r.self })
	if len(others) == 0 {
		return "", refused("", "there is no other voter to lead")
	}
	if id != "" {
		others = slices.DeleteFunc(others, func(s raft.Server) bool { return string(s.ID) != id && peer.Name(s.ID) != id })
		if len(others) == 0 {
			return "", refused(id, "there is no such voter")
		}
	}
	live := r.live(others, func(live map[raft.ServerID]uint64) bool { return len(live) > 0 })
	var to raft.Server
	for _, s := range others { // the voter with the longest log
		if last, ok := live[s.ID]; ok && !r.transport.silent(s.ID) && (to.ID == "" || last > live[to.ID]) {
			to = s
		}
	}
	switch {
	case to.ID == "" && id != "":
		return "", refused(id, "it does not answer, or has not caught up: it cannot lead now")
	case to.ID == "":
		return "", refused("", "no other voter answers and has caught up")
	}
	r.prepareHandOver()
	defer r.setLeaving(nil)
	r.transferring.Store(true)
	defer r.transferring.Store(false)
	if err := r.wait(func() raft.Future { return r.raft.LeadershipTransferToServer(to.ID, to.Address) }); err != nil {
		if errors.Is(err, raft.ErrNotLeader) {
			return "", r.notLeader()
		}
		return "", refused(peer.Name(to.ID), fmt.Sprintf("the leadership could not be handed over: %v", err))
	}
	// Raft is done when the other voter has been told; wait until it leads.
	ctx, cancel := context.WithTimeout(context.Background(), changeWithin)
	defer cancel()
	for {
		news, l := r.heard(), r.known()
		if l.id != "" && l.id != r.self {
			return peer.Name(l.id), nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return "", refused(id, "the leadership was handed over, and nobody is known to lead yet")
		case <-r.closing:
			return "", r.notLeader()
		}
	}
}

// changeWithin bounds how long a change of the membership waits to begin.
const changeWithin = 5 * time.Second

// change makes one change of the membership at a time, on the leader.
func (r *Replica) change(fn func() error) error {
	if !r.hasPort() {
		return refused("", "this node has no peer address: restart it with --node-id and --peer-address to make it a member of a cluster")
	}
	if err := r.Err(); err != nil { // raft may lead all the same
		return fmt.Errorf("%w: %w", lease.ErrLogFailed, err)
	}
	if r.raft.State() != raft.Leader {
		return r.notLeader()
	}
	r.members.Lock()
	defer r.members.Unlock()
	err := fn()
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return r.notLeader()
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", lease.ErrOutcomeUnknown, err)
	case err != nil && strings.Contains(err.Error(), "configuration changed since"): // raft has no error type for it
		return &lease.MemberError{Temporary: true, Msg: "the members have changed meanwhile: look at them again"}
	}
	return err
}

// notLeader is the error that names the leader, if it is known.
func (r *Replica) notLeader() error {
	l := r.known()
	if l.id == r.self {
		l.client = ""
	}
	return &lease.NotLeaderError{Hint: l.client}
}

func (r *Replica) server(id raft.ServerID) (raft.Server, bool) {
	for _, s := range r.configuration().Servers.Servers {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

// Role returns this node's role: voter, learner, or "" when it is no member.
func (r *Replica) Role() string {
	s, ok := r.server(r.self)
	switch {
	case !ok:
		return ""
	case s.Suffrage == raft.Voter:
		return lease.RoleVoter
	}
	return lease.RoleLearner
}

// Joined records the cluster that has added this node.
func (r *Replica) Joined(cluster string) error {
	return r.saveIdentity(func(id *identity) {
		if id.ClusterID == "" {
			id.ClusterID = cluster
		}
	})
}

// exclude stops this node: record notes the reason in the directory, for the next starts.
func (r *Replica) exclude(reason error, record func(*identity)) {
	if err := r.saveIdentity(record); err != nil {
		r.logger.Error("cannot write down that this directory must not be used any more", zap.Error(err))
	}
	r.fail(excluded{reason})
}
