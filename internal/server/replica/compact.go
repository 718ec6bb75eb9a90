package replica

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
)

// FailedSnapshots counts the snapshots that could not be written.
func (r *Replica) FailedSnapshots() int { return int(r.compactor.failures.Load()) }

// compactor takes snapshots based on the number of bytes written. Raft only counts entries,
// whose sizes vary widely.
type compactor struct {
	*core
	levelRaised *atomic.Bool // set by fsm
	retryAt     time.Time    // after a failed snapshot
	failures    atomic.Int64
}

const snapshotRetryDelay = 10 * time.Second

// compact takes the snapshots that are due. After the level is raised, it replaces all retained
// snapshots, so that an older build finds none that it can read and exits. That build would
// otherwise wait forever for a commit index that the other members do not send it.
func (c *compactor) compact() {
	c.limitTrailingEntries()
	switch {
	case time.Now().Before(c.retryAt):
	case c.levelRaised.Load() && c.voterCount() > 1:
		if c.takeSnapshots(logstore.Kept) {
			c.levelRaised.Store(false)
		}
	case c.disk.Written() >= c.cfg.SnapshotBytes:
		c.takeSnapshots(1)
	}
}

// takeSnapshots takes n snapshots and reports whether all of them succeeded.
func (c *compactor) takeSnapshots(n int) bool {
	for range n {
		written := c.disk.Written()
		if err := c.wait(func() raft.Future { return c.raft.Snapshot() }); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			c.retryAt = time.Now().Add(snapshotRetryDelay)
			return false
		}
		c.disk.Snapshotted(written)
	}
	return true
}

// limitTrailingEntries limits the entries kept after a snapshot for lagging followers, so that a
// restart spends no longer reading them than it does on the entries between two snapshots.
func (c *compactor) limitTrailingEntries() {
	config := c.raft.ReloadableConfig()
	limit := uint64(c.disk.Within(c.cfg.SnapshotBytes))
	if limit < config.TrailingLogs || limit > config.TrailingLogs*5/4 {
		config.TrailingLogs = limit
		if err := c.raft.ReloadConfig(config); err != nil {
			c.logger.Warn("failed to update the number of trailing log entries", zap.Error(err))
		}
	}
}

// onFailure reports a snapshot that could not be written.
func (c *compactor) onFailure(err error) {
	if c.life.Err() != nil { // already reported
		return
	}
	c.failures.Add(1)
	c.logger.Warn("failed to write a snapshot; the log will grow until one succeeds", zap.Error(datadir.Cause(err)))
}
