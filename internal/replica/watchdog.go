package replica

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
)

// watchdog detects two conditions that raft does not. A leader whose disk hangs would keep
// sending heartbeats and lead forever, so the watchdog silences it. A removed member is never
// notified, so the watchdog probes the other members whenever there is no leader.
type watchdog struct {
	*core
	suspicion chan struct{} // capacity 1: this node may have been removed
}

func (w *watchdog) run() {
	tick := time.Tick(w.cfg.ElectionTimeout / 2)
	leaderless, warned := 0, false
	for {
		select {
		case <-w.life.stopping:
			return
		case <-w.suspicion:
			w.probeMembers()
		case <-tick:
		}
		w.checkDisk()
		if w.leader.get().id != "" {
			leaderless, warned = 0, false
		} else if leaderless++; leaderless%10 == 0 {
			if missing := w.probeMembers(); len(missing) > 0 && !warned && w.life.Err() == nil {
				warned = true
				w.warnNoLeader(missing)
			}
		}
	}
}

func (w *watchdog) checkDisk() {
	stalled := w.disk.Writing() > w.stallTimeout() && w.voterCount() > 1
	if w.stalled.Swap(stalled) == stalled {
		return
	}
	if stalled {
		w.logger.Error("disk write stalled; this member cannot be the leader until it completes", zap.Duration("after", w.stallTimeout()))
	} else {
		w.logger.Info("disk writes have resumed")
	}
	w.leader.wake() // makes leadership.watch check again
}

func (w *watchdog) warnNoLeader(missing []string) {
	fields := []zap.Field{zap.String("cluster", w.clusterID()), zap.String("waitingFor", strings.Join(missing, ", "))}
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
func (w *watchdog) probeMembers() (missing []string) {
	for _, s := range without(w.servers(), w.self) {
		err := w.peers.Probe(peer.EndpointOf(s), time.Second)
		if removed, ok := errors.AsType[*peer.RemovedError](err); ok {
			w.stopIfRemoved(removed.Index)
		}
		if err != nil {
			missing = append(missing, fmt.Sprintf("%s (%v)", peer.Name(s.ID), err))
		}
	}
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
