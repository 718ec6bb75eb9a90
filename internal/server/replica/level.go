package replica

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/lease/machine"
)

// LevelError indicates that the cluster is at a level that this build does not support.
type LevelError struct{ Level, Newest machine.Level }

func (e *LevelError) Error() string {
	return fmt.Sprintf("the cluster is at level %d, but this build only supports up to level %d: run a build that is at least as new as the one that raised it", e.Level, e.Newest)
}

// levelRaiser raises the cluster to the highest level that every member supports.
type levelRaiser struct {
	*core
	membershipLock changeLock
}

// run tries once a second, until the term ends or the cluster is at this build's highest level.
func (l *levelRaiser) run(term uint64) {
	for l.cfg.Store.Level() < l.cfg.maxLevel && l.leadsIn(term) {
		if err := l.tryRaise(); err != nil {
			l.logger.Debug("level not raised", zap.Uint32("level", uint32(l.cfg.Store.Level())), zap.Error(err))
		}
		if !l.life.sleep(time.Second) {
			return
		}
	}
}

// tryRaise blocks membership changes, so that no node with an older build is added between the
// responses and the note.
func (l *levelRaiser) tryRaise() error {
	l.membershipLock.Lock()
	defer l.membershipLock.Unlock()
	level := l.cfg.maxLevel
	for _, s := range without(slices.Concat(l.committedConfiguration().Servers.Servers, l.servers()), l.self) {
		about, err := l.peers.About(peer.EndpointOf(s), time.Second)
		if err != nil {
			return fmt.Errorf("member %s is not responding: %w", s.ID, err)
		}
		level = min(level, machine.Level(about.GetLevel()))
	}
	if level <= l.cfg.Store.Level() {
		return fmt.Errorf("not every member supports a level above %d", level)
	}
	if err := l.writeNote(note{ClusterID: l.clusterID(), Level: level}); err != nil {
		return err
	}
	if l.voterCount() > 1 { // not worth logging for a single node
		l.logger.Info("raised the level", zap.Uint32("level", uint32(level)))
	}
	return nil
}

// writeNote appends a note to the log and waits until it is applied. Builds that support levels
// stop at a note whose level is too high. First-level builds ignore a note's level, so the note
// is preceded by a no-op command that they cannot decode. Otherwise they would keep serving, and
// write entries that mean something else at the new level.
func (l *levelRaiser) writeNote(n note) error {
	if n.Level > machine.FirstLevel {
		stop := machine.AppendBatch(nil, &machine.Batch{Commands: []machine.Command{&machine.Clear{}}})
		if err := l.wait(func() raft.Future { return l.raft.Apply(stop, 0) }); err != nil {
			return err
		}
	}
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	return l.wait(func() raft.Future { return l.raft.Apply(append([]byte{noteMark}, text...), 0) })
}
