package logstore

import (
	"sync"
	"sync/atomic"
	"time"
)

// writeKind is a class of writes that never overlap each other.
type writeKind int

const (
	logWrite writeKind = iota
	voteWrite
	otherWrite // see Try
	writeKinds
)

// perSync converts the duration of a write to that of one sync.
func (k writeKind) perSync(took time.Duration) time.Duration {
	if k == voteWrite {
		return took / syncsPerTransaction
	}
	return took
}

// writeTimer measures the disk. Its points in time are relative to opened.
type writeTimer struct {
	opened   time.Time
	started  [writeKinds]atomic.Int64 // when the write in progress began; 0 if there is none
	lastEnd  atomic.Int64             // when the last successful write finished
	lastSync atomic.Int64             // how long each of its syncs took
	tryMu    sync.Mutex
}

// uptime returns how long the store has been open, on the monotonic clock.
func (t *writeTimer) uptime() time.Duration { return max(time.Since(t.opened), 1) }

// timeWrite runs a write and returns its duration.
func (t *writeTimer) timeWrite(kind writeKind, write func() error) (time.Duration, error) {
	began := t.uptime()
	t.started[kind].Store(int64(began))
	defer t.started[kind].Store(0)
	err := write()
	ended := t.uptime()
	if err == nil {
		t.lastEnd.Store(int64(ended))
		t.lastSync.Store(int64(kind.perSync(ended - began)))
	}
	return ended - began, err
}

// Try runs a write outside the log and includes it in the measurements. Calls are serialized.
func (t *writeTimer) Try(write func() error) error {
	t.tryMu.Lock()
	defer t.tryMu.Unlock()
	_, err := t.timeWrite(otherWrite, write)
	return err
}

// Writing returns how long the current write has taken so far, per sync, or 0 if there is none.
func (t *writeTimer) Writing() (longest time.Duration) {
	for kind := range writeKinds {
		if since := t.started[kind].Load(); since != 0 {
			longest = max(longest, kind.perSync(t.uptime()-time.Duration(since)), 1)
		}
	}
	return longest
}

// SyncTime returns how long the last sync took, or Writing if that is longer. It is never 0.
func (t *writeTimer) SyncTime() time.Duration {
	return max(t.Writing(), time.Duration(t.lastSync.Load()), 1)
}

// Quiet returns how long the disk has been idle, or 0 during a write.
func (t *writeTimer) Quiet() time.Duration {
	if t.Writing() > 0 {
		return 0
	}
	return t.uptime() - time.Duration(t.lastEnd.Load())
}
