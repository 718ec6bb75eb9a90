package replica

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/replica/datadir"
	"github.com/distlock/distlock/internal/replica/logstore"
)

// FailedSnapshots counts the snapshots that could not be written.
func (r *Replica) FailedSnapshots() int { return int(r.compactor.failures.Load()) }

// compactor takes snapshots by the number of bytes written. Raft only counts entries, which says
// little about their size.
type compactor struct {
	*core
	levelRose *atomic.Bool // set by fsm
	retryAt   time.Time    // after a failed snapshot
	failures  atomic.Int64
}

const snapshotRetryDelay = 10 * time.Second

// compact takes the snapshots that are due. After the level has risen it replaces all kept
// snapshots, so that an older build finds none that it can read, and stops. Otherwise that build
// would wait forever, because the members no longer tell it how far the log is committed.
func (c *compactor) compact() {
	c.limitTrailingEntries()
	switch {
	case time.Now().Before(c.retryAt):
	case c.levelRose.Load() && c.voterCount() > 1:
		if c.takeSnapshots(logstore.Kept) {
			c.levelRose.Store(false)
		}
	case c.disk.Written() >= c.cfg.SnapshotBytes:
		c.takeSnapshots(1)
	}
}

// takeSnapshots reports whether it could take n snapshots.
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

// limitTrailingEntries limits the entries that stay behind a snapshot for lagging followers, so
// that a restart spends no longer on them than on the entries between two snapshots.
func (c *compactor) limitTrailingEntries() {
	config := c.raft.ReloadableConfig()
	limit := uint64(c.disk.Within(c.cfg.SnapshotBytes))
	if limit < config.TrailingLogs || limit > config.TrailingLogs*5/4 {
		config.TrailingLogs = limit
		if err := c.raft.ReloadConfig(config); err != nil {
			c.logger.Warn("raft does not take how many entries are to stay in the log", zap.Error(err))
		}
	}
}

// onFailure reports a snapshot that could not be written.
func (c *compactor) onFailure(err error) {
	if c.life.Err() != nil { // already reported
		return
	}
	c.failures.Add(1)
	c.logger.Warn("a snapshot could not be written: the log grows until one can", zap.Error(datadir.Cause(err)))
}
