package server

import (
	"context"
	"path/filepath"

	"github.com/distlock/distlock/internal/history"
)

// historyFile is the lock history's file in the data directory. A restore leaves it in place, so
// that operators can still see what happened before.
const historyFile = "history.db"

// subscribeHistory makes the history queue the store's events, if it is enabled. The log may apply
// entries as soon as it is open, so this must come first.
func (s *Server) subscribeHistory() {
	if s.cfg.HistoryAge > 0 && s.cfg.HistoryBytes > 0 {
		s.history = history.New()
		s.store.Subscribe(s.history)
	}
}

// startHistory opens the history's file. The replica must hold the directory lock.
func (s *Server) startHistory() {
	if s.history == nil {
		return
	}
	s.history.Start(history.Config{
		Path: filepath.Join(s.cfg.DataDir, historyFile), Identity: s.replica.MemberID(),
		MaxAge: s.cfg.HistoryAge, MaxBytes: max(s.cfg.HistoryBytes, history.MinBytes), Clock: s.cfg.Clock, Logger: s.cfg.Logger,
		DiskSpace: func() (free, size uint64) { return s.cfg.diskSpace(s.cfg.DataDir) },
	}, func() { s.store.Subscribe(s.history) })
}

// closeHistory must be called before the log is closed, which releases the directory lock.
func (s *Server) closeHistory(ctx context.Context) {
	if s.history != nil {
		s.history.Close(ctx)
	}
}
