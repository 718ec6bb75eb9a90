package replica

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
	peerpb "github.com/distlock/distlock/proto/distlock/peer/v1"
)

const (
	diskCheckInterval = 250 * time.Millisecond
	// A sync that takes slowSync or more is slow. A disk is much slower than another if its syncs
	// take slowSync longer, and slowFactor times as long.
	slowSync   = 50 * time.Millisecond
	slowFactor = 3
	// A leader hands over once its disk has been much slower for minHandoverDelay. That time doubles with
	// each handover, in case the slowness follows the leadership, and is reset after maxHandoverDelay.
	minHandoverDelay, maxHandoverDelay = 3 * time.Second, 10 * time.Minute
	slowLogInterval                    = 10 * time.Minute
)

func isMuchSlower(syncTime, than time.Duration) bool {
	return syncTime >= than+slowSync && syncTime >= slowFactor*than
}

// diskWatch logs a slow disk, and gives up the leadership if the other members would do
// better. Raft never notices a slow leader, because heartbeats need no disk. Neither do renewals, so
// a leader stays unless a majority with faster disks can do without it.
type diskWatch struct {
	*core
	membership *membership
	handing    atomic.Bool // a handover is in progress

	// Only run's goroutine uses these.
	stall         stallWatch
	lastIndex     uint64
	sampledAt     time.Time
	slow          tally // how long the disk has been slow
	slower        tally // how long it has been much slower than a majority's
	loggedAt      time.Time
	handoverDelay time.Duration
	handedOver    time.Time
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
		w.stall.check()
		if index := w.raft.LastIndex(); index != w.lastIndex { // otherwise there is no new sync time to judge by
			w.lastIndex = index
			w.checkSpeed()
		}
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
	var faster []raft.Server
	if isSlow {
		faster = w.fasterSuccessors()
	}
	isSlower := len(faster) >= w.quorum()
	w.slower.add(elapsed, isSlower)
	if time.Since(w.handedOver) > maxHandoverDelay+w.handoverDelay {
		w.handoverDelay = minHandoverDelay
	}
	if isSlower && w.slower.total >= w.handoverDelay {
		w.slower, w.handoverDelay, w.handedOver = tally{}, min(2*w.handoverDelay, maxHandoverDelay), time.Now()
		w.handing.Store(true)
		w.life.tryGo(func() { w.handOver(faster[0]) }) // the disk may still stall meanwhile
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
		_, err := w.membership.transfer(string(successor.ID), func() bool { return len(w.fasterSuccessors()) >= w.quorum() })
		return err
	}); err != nil {
		w.logger.Info("leadership transfer failed", zap.Error(err))
	}
}

// fasterSuccessors returns the successors whose disks are much faster than this node's.
func (w *diskWatch) fasterSuccessors() []raft.Server {
	minIndex := w.caughtUpIndex()
	answers := w.queryOthers(voters(w.configuration().Servers), diskCheckInterval)
	own := w.disk.SyncTime()
	maps.DeleteFunc(answers, func(_ raft.ServerID, about *peerpb.AboutResponse) bool {
		theirs := syncTimeOf(about)
		return theirs == 0 || !isMuchSlower(own, theirs)
	})
	return w.successors(answers, minIndex)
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
