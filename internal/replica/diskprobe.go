package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/distlock/distlock/internal/replica/datadir"
)

// hangsAfter is how long a write may take before the disk counts as hanging.
const hangsAfter = time.Second

// Hangs reports whether the disk hangs, as far as a write shows it.
func (r *Replica) Hangs() bool { return r.disk.Writing() > hangsAfter }

// Writing returns how long the write under way has taken; 0 for none. Where the log
// was not written for a moment it begins a write, and does not wait for it: whoever
// asks again hears of a disk that hangs.
func (r *Replica) Writing() time.Duration {
	took := r.disk.Writing()
	r.beginTouching()
	return took
}

// touching is a write that only shows whether the disk can write.
type touching struct {
	ended chan struct{}
	err   error // once it has ended
}

// Writes returns nil if the disk can write now, and otherwise why not; it waits
// for that until ctx ends. The log is not written for this: where it has not been
// for a moment, the file "lock" is synced, once for all who ask.
func (r *Replica) Writes(ctx context.Context) error {
	if t := r.beginTouching(); t != nil && !r.Hangs() {
		select {
		case <-t.ended:
			if t.err != nil {
				return fmt.Errorf("the disk cannot be written: %w", datadir.Cause(t.err))
			}
		case <-ctx.Done():
		}
	}
	if took := r.disk.Writing(); took > hangsAfter || took > 0 && ctx.Err() != nil {
		return fmt.Errorf("the disk hangs: a write has taken %v so far", took.Round(100*time.Millisecond))
	}
	return nil
}

// beginTouching returns the touch under way, or begins one; nil where the log
// shows as much.
func (r *Replica) beginTouching() *touching {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.touching != nil || r.closed || r.disk.Quiet() < hangsAfter {
		return r.touching
	}
	t := &touching{ended: make(chan struct{})}
	r.touching = t
	r.group.Add(1)
	go func() {
		defer r.group.Done()
		t.err = r.disk.Try(r.touch)
		r.mu.Lock()
		r.touching = nil
		r.mu.Unlock()
		close(t.ended)
	}()
	return t
}

// touchLock writes to the disk, but not to the log.
func (r *Replica) touchLock() error {
	if err := r.held(); err != nil {
		return err
	}
	now := time.Now() // of the file system
	if err := os.Chtimes(r.lock.Name(), now, now); err != nil {
		return err
	}
	return r.lock.Sync()
}

// Commits returns nil once all that the log of a leader has now is committed, and
// an error if it is not before ctx ends: too many members do not write.
func (r *Replica) Commits(ctx context.Context) error {
	last, look := r.raft.LastIndex(), time.NewTicker(10*time.Millisecond) // of the process
	defer look.Stop()
	for r.raft.CommitIndex() < last {
		select {
		case <-look.C:
		case <-ctx.Done():
			return errors.New("changes are not committed: too few other members write to their disks")
		}
	}
	return nil
}
