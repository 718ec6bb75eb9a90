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

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// relocation handles members whose peer address has changed. Normally the leader approves a move
// and records it in the log. If so many members move at the same time that no majority is
// reachable at the recorded addresses, there is no leader, and Config.Moved supplies the new
// addresses. It affects only dialing: both ends of a connection still identify themselves, and
// the log still determines the voters. The first leader then records the moves.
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
// the leader denies the move or none responds in time.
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
	r.logger.Info("this member's peer address has changed; asking the leader to confirm the move", zap.String("from", moved.Recorded), zap.String("to", address))
	for deadline := time.Now().Add(confirmAddressTimeout); ; time.Sleep(introductionInterval) {
		candidates := r.peers.Callers()
		for _, s := range r.servers() { // including this member's old address, where it may still be the leader
			candidates = append(candidates, string(s.Address))
		}
		replies := slices.Collect(maps.Values(r.peers.IntroduceAll(candidates, peer.Hello{ClusterID: cluster, Address: address})))
		if slices.ContainsFunc(replies, r.isSelf) {
			return r.stillRunningError(recorded)
		}
		for _, reply := range replies {
			if cluster != "" && reply.ClusterID != cluster {
				continue // members created by the earliest builds have the same ID in every cluster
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
			// Store the address, because at the next start this member may be needed to elect a leader.
			return r.dir.update(func(id *identity) { id.Address = address })
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("could not reach a leader: %w; if too many members have moved to elect one, start each member with --moved %s=%s,... listing every member that moved", moved, r.nodeID, address)
		}
	}
}

// isSelf reports whether a reply comes from this member, or from a copy of its directory.
// Members created by the earliest builds have the same ID in every cluster.
func (r *relocation) isSelf(reply peer.Reply) bool {
	cluster := r.clusterID()
	return reply.NodeID == r.self && (reply.ClusterID == cluster || reply.ClusterID == "" || cluster == "")
}

func (r *relocation) stillRunningError(recorded raft.Server) error {
	return fmt.Errorf("member %s is already running at %s: if this data directory is a copy, leave it unused; to move %s, stop it there before starting it at %s",
		r.nodeID, recorded.Address, r.nodeID, r.cfg.PeerAddress)
}

// checkDeclaredMove lets this member start at its address in Config.Moved, unless it still runs
// at the recorded one: a copy of its directory would vote twice.
func (r *relocation) checkDeclaredMove(recorded raft.Server) error {
	if names := r.addressCycle(recorded); names != nil {
		return fmt.Errorf("--moved swaps the peer addresses of %s, which cannot be recorded one at a time: "+
			"give %s a temporary unused address, in --moved as well; once the cluster has a leader, move it to %s", strings.Join(names, ", "), names[0], r.cfg.Moved[names[0]])
	}
	if reply, err := r.peers.Introduce(string(recorded.Address), peer.Hello{ClusterID: r.clusterID()}); err == nil && r.isSelf(reply) {
		return r.stillRunningError(recorded)
	}
	r.logger.Info("this member has moved; the move will be recorded once the cluster has a leader that was also started with --moved",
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

// onElected runs on a new leader and records the addresses that are out of date in the log.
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

// recordOwnAddress records the new peer address of a node that previously ran alone.
func (r *relocation) recordOwnAddress() {
	r.membership.changing.Lock()
	defer r.membership.changing.Unlock()
	if s, ok := r.server(r.self); ok && string(s.Address) != r.cfg.PeerAddress {
		if err := r.wait(func() raft.Future { return r.raft.AddVoter(s.ID, raft.ServerAddress(r.cfg.PeerAddress), 0, 0) }); err != nil {
			r.logger.Warn("failed to record the new peer address", zap.Error(err))
		}
	}
}

// warnAfterAttempts delays the warning about unrecorded moves, because members do not all start
// at the same time.
const warnAfterAttempts = 10

// recordMoves makes one attempt to record each move in Config.Moved whose member responds at the
// new address, and reports whether all moves are recorded. A member may have to wait for another
// member to vacate its address.
func (r *relocation) recordMoves(warn bool) (all bool) {
	all = true
	for _, name := range slices.Sorted(maps.Keys(r.cfg.Moved)) {
		s, found := peer.Find(r.configuration().Servers, name)
		to := peer.Endpoint{ID: s.ID, Address: r.cfg.Moved[name]}
		if !found || string(s.Address) == to.Address {
			continue
		}
		err := errors.New("the member is not responding at that address")
		if s.ID == r.self && to.Address == r.cfg.PeerAddress || s.ID != r.self && r.peers.IsAt(to) {
			err = r.membership.add(to, "")
		}
		if err == nil {
			r.logger.Info("a member has moved", zap.String("node", name), zap.String("to", to.Address))
			continue
		}
		all = false
		if warn {
			r.logger.Warn("a move has not been recorded; the members still need --moved to find each other", zap.String("node", name), zap.String("to", to.Address), zap.Error(err))
		}
	}
	return all
}
