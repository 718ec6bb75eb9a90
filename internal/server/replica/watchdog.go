package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
)

// watchdog probes the other members whenever there is no leader. That is how a removed member, which
// raft never notifies, finds out. It also logs why there is no leader.
type watchdog struct {
	*core
	suspicion chan struct{} // capacity 1: this node may have been removed
	unknown   atomic.Bool   // see IsUnknown
}

// IsUnknown reports whether this node's addition was never committed, although its own log has it. A failover can cause that.
func (r *Replica) IsUnknown() bool { return r.watchdog.unknown.Load() && r.leader.get().id == "" }

// leaderlessCause is the reason that there is no leader, as far as a member can tell.
type leaderlessCause int

const (
	causeUnknown leaderlessCause = iota
	causeNoMajority
	causeSlowDisks
)

func (w *watchdog) run() {
	const ticksPerProbe = 10
	tick := time.Tick(100 * time.Millisecond)
	leaderless, logged := 0, causeUnknown
	for {
		select {
		case <-w.life.stopping:
			return
		case <-w.suspicion:
			w.probeMembers()
		case <-tick:
		}
		if w.leader.get().id != "" {
			leaderless, logged = 0, causeUnknown
			continue
		}
		leaderless++
		if leaderless%ticksPerProbe == 0 {
			logged = w.explainNoLeader(w.probeMembers(), logged)
		}
	}
}

// explainNoLeader logs why there is no leader, unless that is the cause that it logged last. It returns
// the last logged cause.
func (w *watchdog) explainNoLeader(missing map[raft.ServerID]error, logged leaderlessCause) leaderlessCause {
	if w.life.Err() != nil {
		return logged
	}
	reachable := slices.DeleteFunc(voters(w.configuration().Servers), func(s raft.Server) bool { return missing[s.ID] != nil })
	if len(missing) > 0 && len(reachable) < w.quorum() {
		if logged != causeNoMajority {
			w.warnNoMajority(missing)
		}
		return causeNoMajority
	}
	if logged == causeSlowDisks || len(reachable) == 0 {
		return logged
	}
	syncTimes, slowest := describeSyncTimes(w.probeAll(reachable, time.Second))
	if slowest < slowSync {
		return logged
	}
	w.logger.Warn("there is no leader: a majority of members is running, but the election is waiting for slow disks", syncTimes)
	return causeSlowDisks
}

func (w *watchdog) warnNoMajority(missing map[raft.ServerID]error) {
	var reasons []string
	for _, id := range slices.Sorted(maps.Keys(missing)) {
		reasons = append(reasons, fmt.Sprintf("%s (%v)", peer.Name(id), missing[id]))
	}
	fields := []zap.Field{zap.String("cluster", w.clusterID()), zap.String("waitingFor", strings.Join(reasons, ", "))}
	if w.cfg.Join {
		fields = append(fields, zap.String("join", "has no effect, because the data directory already belongs to a member"))
	}
	w.logger.Warn("there is no leader: a majority of members must be running and able to reach each other", fields...)
}

// suspectRemoval makes the watchdog probe the members soon. It does not block.
func (w *watchdog) suspectRemoval() {
	select {
	case w.suspicion <- struct{}{}:
	default:
	}
}

// probeMembers asks the known members whether this node is still one of them. It returns those
// that do not accept it, with the reasons.
func (w *watchdog) probeMembers() map[raft.ServerID]error {
	missing, unaware := make(map[raft.ServerID]error), 0
	for _, s := range without(w.servers(), w.self) {
		err := w.peers.Probe(peer.EndpointOf(s), time.Second)
		if removed, ok := errors.AsType[*peer.RemovedError](err); ok {
			w.stopIfRemoved(removed.Index)
			if s.Suffrage == raft.Voter && removed.Index < w.configuration().Index {
				unaware++
			}
		}
		if err != nil {
			missing[s.ID] = err
		}
	}
	w.unknown.Store(unaware >= w.quorum())
	return missing
}

// stopIfRemoved handles a member's report that the configuration at index lacks this node. The
// report does not count if this node has a newer configuration, or has not yet received the one
// that added it.
func (w *watchdog) stopIfRemoved(index uint64) {
	if !w.disk.Members.Have(w.self) {
		return
	}
	latest := w.configuration()
	if index < latest.Index || index == latest.Index && contains(latest.Servers.Servers, w.self) {
		return
	}
	w.dir.exclude(&RemovedError{NodeID: w.nodeID, ClusterID: w.clusterID()}, func(id *identity) { id.Removed = true })
}
