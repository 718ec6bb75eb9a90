package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
)

// relocation handles members whose peer address has changed. Normally the leader agrees to a move
// and records it in the log. If so many members move at once that they find no majority at the
// recorded addresses, there is no leader, and Config.Moved says where they are. It affects only
// dialing: both ends of a connection still identify themselves, and the log still decides who
// votes. The first member to lead then records the moves.
type relocation struct {
	*core
	membership *membership
	watchdog   *watchdog
}

// confirmAddressTimeout limits the wait for a leader in confirmAddress.
const confirmAddressTimeout = 10 * time.Second

// confirmAddress runs before raft starts. If this member's peer address is not the one in its
// log, it asks the leader whether the move was intended, because the directory could be a copy.
// The leader is at an address in the log or, if it has moved too, dials this node. It fails if
// the leader denies the move or none answers in time.
func (r *relocation) confirmAddress() error {
	address, cluster := r.cfg.PeerAddress, r.clusterID()
	recorded, member := r.server(r.self)
	if !member || string(recorded.Address) == address || r.voterCount() < 2 || r.dir.identity().Address == address {
		return nil
	}
	if r.cfg.Moved[r.nodeID] == address {
		return r.checkDeclaredMove(recorded)
	}
	moved := &MovedError{NodeID: r.nodeID, ClusterID: cluster, Recorded: string(recorded.Address), Address: address}
	r.logger.Info("this member has another peer address than before: asking the leader whether it has moved", zap.String("from", moved.Recorded), zap.String("to", address))
	for deadline := time.Now().Add(confirmAddressTimeout); ; time.Sleep(introductionInterval) {
		candidates := r.peers.Callers()
		for _, s := range r.servers() { // including this member's old address: it may run there, and lead
			candidates = append(candidates, string(s.Address))
		}
		replies := slices.Collect(maps.Values(r.peers.IntroduceAll(candidates, peer.Hello{ClusterID: cluster, Address: address})))
		if slices.ContainsFunc(replies, r.isSelf) {
			return r.stillRunningError(recorded)
		}
		for _, reply := range replies {
			if cluster != "" && reply.ClusterID != cluster {
				continue // members of the first builds have the same ID in every cluster
			}
			if reply.Index > 0 {
				r.watchdog.stopIfRemoved(reply.Index)
				if err := r.life.Err(); err != nil {
					return err
				}
			}
			if !reply.Leads || reply.Known != r.self {
				continue
			}
			if reply.At != address {
				moved.Recorded = reply.At
				return moved
			}
			// Store the answer, because at the next start this member may be needed to elect a leader.
			return r.dir.update(func(id *identity) { id.Address = address })
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no leader could be asked: %w; if so many have moved that there is no leader, start each member with --moved %s=%s,... and all who have moved", moved, r.nodeID, address)
		}
	}
}

// isSelf reports whether a reply comes from this member, or from a copy of its directory.
// Members of the first builds have the same ID in every cluster.
func (r *relocation) isSelf(reply peer.Reply) bool {
	cluster := r.clusterID()
	return reply.NodeID == r.self && (reply.ClusterID == cluster || reply.ClusterID == "" || cluster == "")
}

func (r *relocation) stillRunningError(recorded raft.Server) error {
	return fmt.Errorf("node %s runs at %s: if this data directory is a copy, only delete it; if %s is to move, stop it there before it is started at %s",
		r.nodeID, recorded.Address, r.nodeID, r.cfg.PeerAddress)
}

// checkDeclaredMove lets this member start at its address in Config.Moved, unless it still runs
// at the recorded one: a copy of its directory would vote twice.
func (r *relocation) checkDeclaredMove(recorded raft.Server) error {
	if names := r.addressCycle(recorded); names != nil {
		return fmt.Errorf("--moved lets %s exchange their peer addresses, which cannot be recorded one after the other: "+
			"give %s a free address for now, in --moved too; once the cluster has a leader, it can move on to %s", strings.Join(names, ", "), names[0], r.cfg.Moved[names[0]])
	}
	if reply, err := r.peers.Introduce(string(recorded.Address), peer.Hello{ClusterID: r.clusterID()}); err == nil && r.isSelf(reply) {
		return r.stillRunningError(recorded)
	}
	r.logger.Info("this member has moved: the cluster agrees once it has a leader that was started with --moved too",
		zap.String("from", string(recorded.Address)), zap.String("to", r.cfg.PeerAddress))
	return nil
}

// addressCycle returns the members, including this one, that would take over each other's
// addresses in a cycle, or nil. Raft never allows two members at one address, so none of these
// moves could be recorded first.
func (r *relocation) addressCycle(self raft.Server) []string {
	var names []string
	servers := r.servers()
	for next := self; len(names) < len(servers); {
		names = append(names, peer.Name(next.ID))
		to := r.cfg.Moved[peer.Name(next.ID)]
		i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.Address) == to })
		if i < 0 || servers[i].ID == next.ID {
			return nil
		}
		if next = servers[i]; next.ID == self.ID {
			slices.Sort(names) // so that all of them print the same message
			return names
		}
	}
	return nil
}

// onElected records the addresses that a new leader knows better than the log.
func (r *relocation) onElected(term uint64) {
	if !r.hasPort() {
		return
	}
	if r.cfg.Moved[r.nodeID] != r.cfg.PeerAddress { // otherwise recordMoves does it
		r.recordOwnAddress()
	}
	r.life.group.Go(func() {
		for attempt := 1; r.leadsIn(term); attempt++ {
			if r.recordMoves(attempt == warnAfterAttempts) || !r.life.sleep(time.Second) {
				return
			}
		}
	})
}

// recordOwnAddress records a new peer address of a node that was alone before.
func (r *relocation) recordOwnAddress() {
	r.membership.changing.Lock()
	defer r.membership.changing.Unlock()
	if s, ok := r.server(r.self); ok && string(s.Address) != r.cfg.PeerAddress {
		if err := r.wait(func() raft.Future { return r.raft.AddVoter(s.ID, raft.ServerAddress(r.cfg.PeerAddress), 0, 0) }); err != nil {
			r.logger.Warn("the new peer address could not be recorded", zap.Error(err))
		}
	}
}

// warnAfterAttempts delays the warning about unrecorded moves, because members do not all start
// at once.
const warnAfterAttempts = 10

// recordMoves tries once to record each move in Config.Moved whose member answers at the new
// address, and reports whether all are recorded. One member may have to wait for another's address.
func (r *relocation) recordMoves(warn bool) (all bool) {
	all = true
	for _, name := range slices.Sorted(maps.Keys(r.cfg.Moved)) {
		s, found := peer.Find(r.configuration().Servers, name)
		to := peer.Endpoint{ID: s.ID, Address: r.cfg.Moved[name]}
		if !found || string(s.Address) == to.Address {
			continue
		}
		err := errors.New("it does not answer there")
		if s.ID == r.self && to.Address == r.cfg.PeerAddress || s.ID != r.self && r.peers.IsAt(to) {
			err = r.membership.add(to, "")
		}
		if err == nil {
			r.logger.Info("a member has moved", zap.String("node", name), zap.String("to", to.Address))
			continue
		}
		all = false
		if warn {
			r.logger.Warn("a move is not recorded: without --moved the members would not find each other", zap.String("node", name), zap.String("to", to.Address), zap.Error(err))
		}
	}
	return all
}
