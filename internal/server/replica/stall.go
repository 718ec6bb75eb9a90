package replica

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

// stallWatch makes a leader's decisions while a hung write blocks raft's loop. Raft keeps sending
// heartbeats then, but notices neither a later term nor the loss of its majority.
//
//	a majority with working disks can do without it -> stalled, until the write returns
//	it has lost its majority to a later term        -> stalled
//	it cannot reach a majority                      -> isolated, until it can
//	otherwise                                       -> it stays, and renews leases
//
// In both states the node sends its followers nothing, and does not name itself as the leader. Only an
// isolated one can resume with a hung disk, because its lease manager has not stepped down.
type stallWatch struct {
	*core
	hung       bool
	majorityAt time.Time // when this node last had a working disk or a majority
}

// isHung reports whether a write has stalled on a node that others could replace.
func (c *core) isHung() bool { return c.disk.Writing() > c.stallTimeout() && c.voterCount() > 1 }

func (w *stallWatch) check() {
	hung := w.isHung()
	switch {
	case hung && !w.hung:
		w.logger.Error("disk write stalled", zap.Duration("after", w.stallTimeout()))
	case !hung && w.hung:
		w.logger.Info("disk writes have resumed")
	}
	w.hung = hung
	if hung {
		w.hungAt.Store(new(time.Now()))
	}
	switch {
	case !hung:
		w.majorityAt = time.Now()
		w.leader.setIsolated(false)
		if w.stalled.Swap(false) {
			w.leader.wake() // makes leadership.watch check again
		}
	case w.raft.State() != raft.Leader:
		w.leader.wake() // raft's loop may have blocked before it announced the end of this node's term
	case !w.stalled.Load():
		w.checkLeadership()
	}
}

func (w *stallWatch) checkLeadership() {
	answers := w.queryOthers(voters(w.configuration().Servers), w.stallTimeout()/2)
	supporters, laterTerm := 1, false
	for _, about := range answers {
		if about.GetTerm() > w.raft.CurrentTerm() {
			laterTerm = true
		} else {
			supporters++
		}
	}
	hasMajority := supporters >= w.quorum()
	if hasMajority {
		w.majorityAt = time.Now()
	}
	if !hasMajority && laterTerm {
		w.logger.Error("disk write stalled, and the other members have begun a later term; stepping down as leader")
		w.stepDown()
		return
	}
	w.leader.setIsolated(time.Since(w.majorityAt) > w.cfg.ElectionTimeout)
	for _, successor := range w.successors(answers, w.caughtUpIndex()) {
		if w.canTakeOver(successor) && w.isHung() {
			w.handOver(successor)
			return
		}
	}
}

// catchUpWait is how long a hung leader stays because a voter lags. Renewals would pause while the
// successor catches it up, but this node may be unable to reach it.
const catchUpWait = 10 * time.Second

// canTakeOver reports whether a successor and the voters that it reaches make a majority with working
// disks. This node's own view would not do: they must hold an election and commit entries without it.
func (w *stallWatch) canTakeOver(successor raft.Server) bool {
	others := without(voters(w.configuration().Servers), w.self)
	answers := peer.Gather(others, func(s raft.Server) (raft.ServerID, *peerpb.AboutResponse, error) {
		about, err := w.awaitSync(peer.EndpointOf(successor), peer.EndpointOf(s))
		return s.ID, about, err
	})
	minIndex := w.caughtUpIndex()
	if w.disk.Writing() > catchUpWait {
		minIndex = 0
	}
	working := rankSuccessors(others, answers, 0, minIndex) // a voter that is cut off from this node may be in any term
	return len(working) >= w.quorum() && contains(working, successor.ID)
}

var errNoSync = errors.New("the member's disk is not clearly faster than this one")

// awaitSync returns a member's state once it has completed a sync much faster than this node's. A
// write in progress proves nothing, because all disks may be about to hang.
func (w *stallWatch) awaitSync(relay, member peer.Endpoint) (*peerpb.AboutResponse, error) {
	limit := min(w.disk.Writing()/slowFactor, hungSync)
	deadline := time.Now().Add(limit)
	for probe := true; ; probe = false {
		about, err := w.peers.AboutVia(relay, member, w.stallTimeout(), probe)
		if err != nil {
			return nil, err
		}
		syncTime := syncTimeOf(about)
		switch {
		case syncTime > limit:
			return nil, errNoSync
		case !about.GetWriting():
			return about, nil
		case time.Now().After(deadline), !w.life.sleep(diskCheckInterval / 10):
			return nil, errNoSync
		}
	}
}

func (w *stallWatch) stepDown() {
	w.stalled.Store(true)
	w.leader.wake()
}

// handOver steps down, and lets the successor start an election at once. Raft's own transfer would wait
// for the stalled write.
func (w *stallWatch) handOver(successor raft.Server) {
	w.logger.Error("disk write stalled, and the other members' disks work; stepping down as leader", zap.String("successor", peer.Name(successor.ID)))
	w.stepDown()
	err := w.transport.TimeoutNow(successor.ID, successor.Address, &raft.TimeoutNowRequest{RPCHeader: w.rpcHeader()}, &raft.TimeoutNowResponse{})
	if err != nil {
		w.logger.Info("failed to notify the successor; the other members will wait for the election timeout", zap.Error(err))
	}
}
