package replica

// A new store may replace one that was lost, whose tokens the guards remember. It therefore begins where a
// restore would. Its first note carries that number, and no leader serves before that note is applied.

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease/machine"
)

// CheckClock returns an error if dir is new, and the clock cannot give it a first token. It changes nothing.
func CheckClock(dir string, now time.Time) error {
	if _, err := os.Stat(filepath.Join(dir, datadir.IdentityFile)); !errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return checkClock(now)
}

func checkClock(now time.Time) error {
	if now.Before(tokenEpoch) {
		return fmt.Errorf("the clock reads %s, so a new data directory could repeat earlier fencing tokens: set the clock", now.Format(time.DateOnly))
	}
	return nil
}

// createStore writes a new store's first note. It need not ask the members for their levels, because bootstrap has.
func (l *levelRaiser) createStore(n note) error {
	now := time.Now()
	if err := checkClock(now); err != nil {
		l.reportedClock.Do(func() { l.logger.Error("granting no locks until the clock is set", zap.Error(err)) })
		l.life.sleep(l.cfg.ElectionTimeout) // each attempt adds a barrier to the log
		return err
	}
	n.StartsAbove = tokenCeiling(now)
	n.LeaseIDsAbove = machine.LeaseIDsAbove(n.StartsAbove)
	if err := l.writeNote(n); err != nil {
		return err
	}
	l.logger.Info("created a new store", zap.Uint64("firstToken", uint64(n.StartsAbove)+1), zap.String("cluster", n.ClusterID))
	return nil
}

// isTooOld reports whether a member of a new cluster would not understand its first note, and logs that once.
func (b *bootstrap) isTooOld(id raft.ServerID, level uint32) bool {
	if !b.cfg.ClockTokens || machine.Level(level) >= b.cfg.minLevel {
		return false
	}
	if _, warned := b.reportedOld.LoadOrStore(id, true); !warned {
		b.logger.Warn("a member runs a build that is too old to form a new cluster with this one; upgrade it", zap.String("node", peer.Name(id)))
	}
	return true
}
