package replica

import (
	"sync"
	"time"

	"go.uber.org/zap"
)

// lifecycle tracks whether a node runs, why it stopped, and its background goroutines.
type lifecycle struct {
	logger   *zap.Logger
	started  chan struct{}  // closed once core.raft is set; raft's own goroutines start earlier
	stopping chan struct{}  // closed by the first fail or close
	group    sync.WaitGroup // Close waits for it

	mu     sync.Mutex
	err    error
	closed bool
}

// Err returns why the log failed, or nil.
func (l *lifecycle) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// fail stops the log: nothing is acknowledged until the process is restarted.
func (l *lifecycle) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil || l.closed {
		return
	}
	l.err = err
	switch _, isExcluded := err.(exclusionError); {
	case !isClosed(l.started): // Open returns the error
	case isExcluded:
		l.logger.Error("this member must stop", zap.Error(err))
	default:
		l.logger.Error("the log has failed; no further changes will be acknowledged", zap.Error(err))
	}
	close(l.stopping)
}

// close begins an orderly shutdown. It returns false if one has already begun.
func (l *lifecycle) close() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.closed = true
	if l.err == nil {
		close(l.stopping)
	}
	return true
}

// tryGo adds a goroutine to the group from outside it. It returns false after close.
func (l *lifecycle) tryGo(fn func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.group.Go(fn)
	}
	return !l.closed
}

// sleep returns false if the node stops before d has passed.
func (l *lifecycle) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-l.stopping:
		return false
	}
}

// everySecond calls fn in the background, once a second, until the node stops.
func (l *lifecycle) everySecond(fn func()) {
	l.group.Go(func() {
		for tick := time.Tick(time.Second); !isClosed(l.stopping); {
			select {
			case <-tick:
				fn()
			case <-l.stopping:
			}
		}
	})
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
