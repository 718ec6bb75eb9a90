package replica

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
)

// guard watches what raft does not. A leader whose disk hangs would go on to
// send heartbeats and hold the leadership for ever: it stops sending them, so
// that another is elected. A member that hears of no leader asks whether it has
// been removed.
func (r *Replica) guard() {
	defer r.group.Done()
	every := time.NewTicker(r.cfg.ElectionTimeout / 2)
	defer every.Stop()
	lonely, said := 0, false
	for {
		select {
		case <-r.closing:
			return
		case <-r.suspects:
			r.askWhetherRemoved()
		case <-every.C:
		}
		stalled := r.disk.Writing() > r.stallAfter() && r.voters() > 1
		if r.stalled.Swap(stalled) != stalled {
			if stalled {
				r.logger.Error("the disk stalls: leaving the leadership to others", zap.Duration("after", r.stallAfter()))
			} else {
				r.logger.Info("the disk works again")
			}
			r.mu.Lock()
			r.tellNews() // watch checks again
			r.mu.Unlock()
		}
		if r.known().id != "" {
			lonely, said = 0, false
		} else if lonely++; lonely%10 == 0 {
			if missing := r.askWhetherRemoved(); len(missing) > 0 && !said && r.Err() == nil {
				said = true
				r.waitsForLeader(missing)
			}
		}
	}
}

// waitsForLeader says why this node does nothing.
func (r *Replica) waitsForLeader(missing []string) {
	fields := []zap.Field{zap.String("cluster", r.ClusterID()), zap.String("waitingFor", strings.Join(missing, ", "))}
	if r.cfg.Join {
		fields = append(fields, zap.String("join", "changes nothing, because the data directory is of a member already"))
	}
	r.logger.Warn("there is no leader: most members must run, and reach each other", fields...)
}

// askWhetherRemoved asks the members known to this node whether it is still one
// of them. It returns those that do not let it in, with the reasons.
func (r *Replica) askWhetherRemoved() (missing []string) {
	for _, s := range r.configuration().Servers.Servers {
		if s.ID == r.self {
			continue
		}
		if err := r.peers.Probe(peer.EndpointOf(s), time.Second); err != nil {
			r.hearRemoval(err)
			missing = append(missing, fmt.Sprintf("%s (%v)", peer.Name(s.ID), err))
		}
	}
	return missing
}

// hearRemoval examines a member's answer to this node's greeting, and stops
// this node if it was removed. A member that knows only an older configuration
// than this node is behind. While this node has not yet received the configuration that
// it was added by, it cannot tell.
func (r *Replica) hearRemoval(err error) {
	var removed *peer.RemovedError
	if !errors.As(err, &removed) || !r.disk.Members.Have(r.self) {
		return
	}
	latest := r.configuration()
	_, ours := r.server(r.self)
	if removed.Index < latest.Index || removed.Index == latest.Index && ours {
		return
	}
	r.exclude(&RemovedError{NodeID: r.nodeID, ClusterID: r.ClusterID()}, func(id *identity) { id.Removed = true })
}
