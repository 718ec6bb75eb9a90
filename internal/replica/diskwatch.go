package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

const (
	diskCheckInterval = 250 * time.Millisecond
	// A sync that takes slowSync or more is slow. A disk is much slower than another if its syncs
	// take slowSync longer, and slowFactor times as long.
	slowSync   = 50 * time.Millisecond
	slowFactor = 3
	// A leader hands over once its disk has been much slower for minPatience. That time doubles with
	// each handover, in case the slowness follows the leadership, and is reset after maxPatience.
	minPatience, maxPatience = 3 * time.Second, 10 * time.Minute
	slowLogInterval          = 10 * time.Minute
)

func isMuchSlower(syncTime, than time.Duration) bool {
	return syncTime >= than+slowSync && syncTime >= slowFactor*than
}

// diskWatch logs a slow or stalled disk, and gives up the leadership if the other members would do
// better. Raft never notices a slow leader, because heartbeats need no disk. Neither do renewals, so
// a leader stays unless a majority with faster disks can do without it.
type diskWatch struct {
	*core
	membership *membership
	handing    atomic.Bool // a handover is in progress

	// Only run's goroutine uses these.
	hung       bool
	lastIndex  uint64
	sampledAt  time.Time
	slow       tally // how long the disk has been slow
	slower     tally // how long it has been much slower than a majority's
	loggedAt   time.Time
	patience   time.Duration
	handedOver time.Time
}

// tally adds up the time in which a condition holds, less the time in which it does not.
type tally struct{ total time.Duration }

func (t *tally) add(elapsed time.Duration, holds bool) {
	if !holds {
		elapsed = -elapsed
	}
	t.total = max(t.total+elapsed, 0)
}

func (w *diskWatch) run() {
	for w.life.sleep(diskCheckInterval) {
		w.checkStall()
		if index := w.raft.LastIndex(); index != w.lastIndex { // otherwise there is no new sync time to judge by
			w.lastIndex = index
			w.checkSpeed()
		}
	}
}

// checkStall logs a write that hangs, and steps down if it hangs only here.
func (w *diskWatch) checkStall() {
	hung := w.disk.Writing() > w.stallTimeout() && w.voterCount() > 1
	if !hung && w.stalled.Swap(false) {
		w.leader.wake() // makes leadership.watch check again
	}
	switch {
	case hung && !w.hung:
		w.logger.Error("disk write stalled", zap.Duration("after", w.stallTimeout()))
	case !hung && w.hung:
		w.logger.Info("disk writes have resumed")
	}
	w.hung = hung
	if !hung || w.stalled.Load() || w.raft.State() != raft.Leader {
		return
	}
	answers := w.probeOthers(voters(w.configuration().Servers), 2*diskCheckInterval)
	// A write in progress may be about to hang too.
	maps.DeleteFunc(answers, func(_ raft.ServerID, about *peerpb.AboutResponse) bool { return about.GetWriting() })
	if successor, ok := w.findSuccessor(answers, w.disk.Writing()); ok {
		w.stepDown(successor)
	}
}

// stepDown silences this node, and lets the successor start an election at once. Raft's own transfer
// would wait for the stalled write.
func (w *diskWatch) stepDown(successor raft.Server) {
	w.logger.Error("disk write stalled, and the other members' disks work; stepping down as leader", zap.String("successor", peer.Name(successor.ID)))
	w.stalled.Store(true)
	w.leader.wake()
	err := w.transport.TimeoutNow(successor.ID, successor.Address, &raft.TimeoutNowRequest{RPCHeader: w.rpcHeader()}, &raft.TimeoutNowResponse{})
	if err != nil {
		w.logger.Info("failed to notify the successor; the other members will wait for the election timeout", zap.Error(err))
	}
}

// checkSpeed takes one sample of the sync time, logs a slow disk, and hands over to a faster one.
func (w *diskWatch) checkSpeed() {
	elapsed := min(time.Since(w.sampledAt), time.Second)
	w.sampledAt = time.Now()
	isSlow := w.disk.SyncTime() >= slowSync
	w.slow.add(elapsed, isSlow)
	if w.slow.total >= 2*time.Second {
		w.slow = tally{}
		w.logSlowDisk()
	}
	if w.raft.State() != raft.Leader || w.handing.Load() {
		w.slower = tally{}
		return
	}
	var successor raft.Server
	isSlower := false
	if isSlow {
		successor, isSlower = w.findSuccessor(w.queryOthers(voters(w.configuration().Servers), diskCheckInterval), w.disk.SyncTime())
	}
	w.slower.add(elapsed, isSlower)
	if time.Since(w.handedOver) > maxPatience+w.patience {
		w.patience = minPatience
	}
	if w.slower.total >= w.patience {
		w.slower, w.patience, w.handedOver = tally{}, min(2*w.patience, maxPatience), time.Now()
		w.handing.Store(true)
		w.life.tryGo(func() { w.handOver(successor) }) // the disk may still stall meanwhile
	}
}

func (w *diskWatch) logSlowDisk() {
	if time.Since(w.loggedAt) < slowLogInterval {
		return
	}
	w.loggedAt = time.Now()
	answers := w.queryOthers(w.servers(), diskCheckInterval)
	answers[w.self] = w.about()
	syncTimes, _ := describeSyncTimes(answers)
	w.logger.Warn("this member's disk is slow, which can delay grants and elections", syncTimes)
}

func (w *diskWatch) handOver(successor raft.Server) {
	defer w.handing.Store(false)
	w.logger.Warn("this member's disk is much slower than the other members'; transferring leadership",
		zap.Duration("syncTime", w.disk.SyncTime()), zap.String("successor", peer.Name(successor.ID)))
	if err := w.membership.change(func() error {
		_, err := w.membership.transfer(string(successor.ID))
		return err
	}); err != nil {
		w.logger.Info("leadership transfer failed", zap.Error(err))
	}
}

// findSuccessor returns the best of the other voters, if enough of them to make a majority have caught
// up, and this node's sync time is much slower than theirs.
func (w *diskWatch) findSuccessor(answers map[raft.ServerID]*peerpb.AboutResponse, own time.Duration) (raft.Server, bool) {
	term, last := w.raft.CurrentTerm(), w.raft.LastIndex()
	var faster []raft.Server
	for _, s := range voters(w.configuration().Servers) {
		about := answers[s.ID]
		theirs := syncTimeOf(about)
		caughtUp := about.GetTerm() == term && about.GetLastIndex()+w.maxLag() >= last
		if caughtUp && theirs > 0 && isMuchSlower(own, theirs) {
			faster = append(faster, s)
		}
	}
	if len(faster) < w.quorum() {
		return raft.Server{}, false
	}
	return slices.MinFunc(faster, func(a, b raft.Server) int {
		x, y := answers[a.ID], answers[b.ID]
		return cmp.Or(cmp.Compare(y.GetLastIndex(), x.GetLastIndex()), cmp.Compare(syncTimeOf(x), syncTimeOf(y)))
	}), true
}

// describeSyncTimes returns a log field with each member's sync time, and the longest of them.
func describeSyncTimes(answers map[raft.ServerID]*peerpb.AboutResponse) (_ zap.Field, slowest time.Duration) {
	var list []string
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		if took := syncTimeOf(answers[id]); took > 0 {
			list = append(list, fmt.Sprintf("%s %v", peer.Name(id), took.Round(100*time.Microsecond)))
			slowest = max(slowest, took)
		}
	}
	return zap.String("syncTimes", strings.Join(list, ", ")), slowest
}
