package logstore

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
)

// failures reports the file operations that fail. Raft and raft-wal would only log them at debug level, and try again.
type failures struct {
	fail   func(error)
	logger *zap.Logger
	fatal  atomic.Pointer[error] // the first error passed to reportFailure

	mu       sync.Mutex
	warnedAt time.Time
}

// reportFailure stops the server, and returns the error that it reports. It returns nil for nil.
func (f *failures) reportFailure(what string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("cannot %s: %w", what, err)
	f.fatal.CompareAndSwap(nil, &err)
	f.fail(err)
	return err
}

// err returns the error that has stopped the server, or nil. The log must not change after one, although raft
// runs until the server has shut down: raft-wal's memory may no longer match its files.
func (f *failures) err() error {
	if err := f.fatal.Load(); err != nil {
		return *err
	}
	return nil
}

// warn logs a failure that leaves the log usable, at most once a minute. It ignores nil.
func (f *failures) warn(what string, err error) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.warnedAt) >= time.Minute {
		f.warnedAt = time.Now()
		f.logger.Warn("failed to read or delete a file in the data directory", zap.Error(fmt.Errorf("cannot %s: %w", what, err)))
	}
}
