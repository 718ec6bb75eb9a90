package replica

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
)

// compact takes a snapshot when much was written since the last one. Raft
// decides by the number of entries, which says little about their size. When
// the level has risen, compact takes as many snapshots as are kept: an older
// build then stops, because it can read none of them. Otherwise it would read
// the log, but only up to where the members tell it, and they do not talk to
// it.
func (r *Replica) compact() {
	defer r.group.Done()
	every := time.NewTicker(time.Second)
	defer every.Stop()
	var notBefore time.Time // after a failed snapshot
	for {
		select {
		case <-every.C:
		case <-r.closing:
			return
		}
		r.trail()
		due, rose := 0, r.fsm.rose.Load() && r.voters() > 1
		switch {
		case time.Now().Before(notBefore):
			rose = false // for now
		case rose:
			due = logstore.Kept
		case r.disk.Written() >= r.cfg.SnapshotBytes:
			due = 1
		}
		for ; due > 0; due-- {
			written := r.disk.Written()
			if err := r.wait(func() raft.Future { return r.raft.Snapshot() }); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
				notBefore = time.Now().Add(snapshotAgain)
				break
			}
			r.disk.Snapshotted(written)
		}
		if rose && due == 0 {
			r.fsm.rose.Store(false)
		}
	}
}

const snapshotAgain = 10 * time.Second

// trail bounds the entries that stay in the log behind a snapshot, for
// followers that are a little behind: a restart reads them no longer than the
// entries between two snapshots.
func (r *Replica) trail() {
	now := r.raft.ReloadableConfig()
	most := uint64(r.disk.Within(r.cfg.SnapshotBytes))
	if most < now.TrailingLogs || most > now.TrailingLogs*5/4 {
		now.TrailingLogs = most
		if err := r.raft.ReloadConfig(now); err != nil {
			r.logger.Warn("raft does not take how many entries are to stay in the log", zap.Error(err))
		}
	}
}

// snapshotFailed reports that a snapshot could not be written: meanwhile the
// log grows, and a restart takes longer.
func (r *Replica) snapshotFailed(err error) {
	if r.Err() != nil { // which was told
		return
	}
	r.failedSnapshots.Add(1)
	r.logger.Warn("a snapshot could not be written: the log grows until one can", zap.Error(datadir.Cause(err)))
}

// FailedSnapshots counts the snapshots that could not be written.
func (r *Replica) FailedSnapshots() int { return int(r.failedSnapshots.Load()) }
