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

// A move is agreed by the leader, which tells the others the new address. When so
// many members have moved at once that they find no majority at the addresses in the
// log, there is no leader. cfg.Moved then says where they are. It is only for
// dialling: each end of a connection proves who it is as always, and who may vote
// stays what the log says. Once one of them leads, it records the moves.

// leftItsAddress lets this member start at the address in cfg.Moved, unless it still
// runs at the one in the log: a copy of its directory would vote twice.
func (r *Replica) leftItsAddress(us raft.Server) error {
	if names := r.exchange(us); names != nil {
		return fmt.Errorf("--moved lets %s exchange their peer addresses, which cannot be recorded one after the other: "+
			"give %s a free address for now, in --moved too; once the cluster has a leader, it can move on to %s", strings.Join(names, ", "), names[0], r.cfg.Moved[names[0]])
	}
	if a, err := r.peers.Introduce(string(us.Address), peer.Hello{ClusterID: r.ClusterID()}); err == nil && r.isItself(a) {
		return r.runsAt(us)
	}
	r.logger.Info("this member has moved: the cluster agrees once it has a leader that was started with --moved too",
		zap.String("from", string(us.Address)), zap.String("to", r.cfg.PeerAddress))
	return nil
}

// runsAt says that this member runs at its address in the log.
func (r *Replica) runsAt(us raft.Server) error {
	return fmt.Errorf("node %s runs at %s: if this data directory is a copy, only delete it; if %s is to move, stop it there before it is started at %s",
		r.nodeID, us.Address, r.nodeID, r.cfg.PeerAddress)
}

// exchange returns the members, this one among them, that are each to take the
// address of the next, and the last that of the first; nil for none. Raft never has
// two members at one address, so none of them could be the first to be recorded.
func (r *Replica) exchange(us raft.Server) []string {
	var names []string
	servers := r.configuration().Servers.Servers
	for next := us; len(names) < len(servers); {
		names = append(names, peer.Name(next.ID))
		to := r.cfg.Moved[peer.Name(next.ID)]
		i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.Address) == to })
		if i < 0 || servers[i].ID == next.ID {
			return nil
		}
		if next = servers[i]; next.ID == us.ID {
			slices.Sort(names) // all of them say the same
			return names
		}
	}
	return nil
}

// recordMoves records where the members of cfg.Moved are, once each answers there. A
// leader runs it as a goroutine; it ends with the leadership, or when all are recorded.
func (r *Replica) recordMoves(term uint64) {
	defer r.group.Done()
	for try := 1; r.raft.State() == raft.Leader && r.raft.CurrentTerm() == term; try++ {
		if r.recordEach(try == movesToldAfter) || !r.sleep(time.Second) {
			return
		}
	}
}

// movesToldAfter is the number of tries, one a second, after which the log says what is
// not recorded: members do not start all at once.
const movesToldAfter = 10

// recordEach tries to record each move once, and reports whether all are. If tell is set,
// it warns of the others. One member may have to wait for the address of another.
func (r *Replica) recordEach(tell bool) (all bool) {
	all = true
	for _, name := range slices.Sorted(maps.Keys(r.cfg.Moved)) {
		s, found := peer.Find(r.configuration().Servers, name)
		now := r.cfg.Moved[name]
		if !found || string(s.Address) == now {
			continue
		}
		err := errors.New("it does not answer there")
		if s.ID == r.self && now == r.cfg.PeerAddress || s.ID != r.self && r.peers.IsAt(peer.Endpoint{ID: s.ID, Address: now}) {
			_, err = r.AddMember(string(s.ID), now, "")
		}
		switch {
		case err == nil:
			r.logger.Info("a member has moved", zap.String("node", name), zap.String("to", now))
			continue
		case tell:
			r.logger.Warn("a move is not recorded: without --moved the members would not find each other", zap.String("node", name), zap.String("to", now), zap.Error(err))
		}
		all = false
	}
	return all
}

// confirmAddress is for a member whose peer address is not the one in its log.
// Before raft starts it confirms with the leader, the only one that can know,
// that the member was meant to move and that this is no copy of its directory.
// The leader is at an address in the log or, if it has moved too, calls this node
// here. It fails when the leader denies the move, or none answers within
// confirmAddressWithin.
func (r *Replica) confirmAddress() error {
	c := r.configuration()
	us, member := r.server(r.self)
	if !member || string(us.Address) == r.cfg.PeerAddress || len(voters(c.Servers)) < 2 || r.confirmed() == r.cfg.PeerAddress {
		return nil
	}
	if r.cfg.Moved[r.nodeID] == r.cfg.PeerAddress {
		return r.leftItsAddress(us)
	}
	moved := &MovedError{NodeID: r.nodeID, ClusterID: r.ClusterID(), Recorded: string(us.Address), Address: r.cfg.PeerAddress}
	r.logger.Info("this member has another peer address than before: asking the leader whether it has moved", zap.String("from", moved.Recorded), zap.String("to", moved.Address))
	for until := time.Now().Add(confirmAddressWithin); ; time.Sleep(betweenIntroductions) {
		at := r.peers.Callers()
		for _, s := range c.Servers.Servers { // also where this member was: it may run there, and lead
			at = append(at, string(s.Address))
		}
		answers := slices.Collect(maps.Values(r.peers.IntroduceAll(at, peer.Hello{ClusterID: r.ClusterID(), Address: r.cfg.PeerAddress})))
		if slices.ContainsFunc(answers, r.isItself) {
			return r.runsAt(us)
		}
		for _, a := range answers {
			if r.ClusterID() != "" && a.ClusterID != r.ClusterID() {
				continue // members of the first builds have the same id in every cluster
			}
			if a.Index > 0 {
				r.hearRemoval(&peer.RemovedError{Index: a.Index})
				if err := r.Err(); err != nil {
					return err
				}
			}
			if a.Leads && a.Known == r.self {
				if a.At == r.cfg.PeerAddress {
					// At the next start there may be no leader, because this member is
					// needed to elect one.
					return r.saveIdentity(func(id *identity) { id.Address = a.At })
				}
				moved.Recorded = a.At
				return moved
			}
		}
		if time.Now().After(until) {
			return fmt.Errorf("no leader could be asked: %w; if so many have moved that there is no leader, start each member with --moved %s=%s,... and all who have moved", moved, r.nodeID, r.cfg.PeerAddress)
		}
	}
}

// isItself reports whether an answer is from this member: it runs there already, or a copy of
// its directory does. Members of the first builds have the same id in every cluster.
func (r *Replica) isItself(a peer.Reply) bool {
	return a.NodeID == r.self && (a.ClusterID == r.ClusterID() || a.ClusterID == "" || r.ClusterID() == "")
}

func (r *Replica) confirmed() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.id.Address
}

// confirmAddressWithin bounds the wait for a leader.
const confirmAddressWithin = 10 * time.Second
