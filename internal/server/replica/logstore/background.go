package logstore

import (
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// backgroundWrite is a leader's write that continues after StoreLogs has returned, so that raft
// replicates the entries while they are being synced. There is at most one at a time. ../DESIGN.md
// explains why this is safe.
type backgroundWrite struct {
	logs []*raft.Log
	done chan struct{} // closed once err is set
	err  error
}

// ErrWaitCanceled is returned by WaitDurable.
var ErrWaitCanceled = errors.New("stopped waiting for the disk")

// StoreLogs implements raft.LogStore. It returns once the entries are on disk, unless
// Config.WriteInBackground allows it to return before.
func (d *Store) StoreLogs(logs []*raft.Log) error {
	if logs[0].Index == rewindMark {
		return nil
	}
	if err := d.flush(); err != nil {
		return err
	}
	if err := d.saveVote(); err != nil {
		return err
	}
	changesMembers := slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration })
	if changesMembers || d.writeInBackground == nil || !d.writeInBackground() {
		return d.write(logs)
	}
	w := &backgroundWrite{logs: logs, done: make(chan struct{})}
	d.background.Store(w)
	go func() { // Close waits for it
		defer close(w.done)
		w.err = d.write(logs)
		if w.err == nil { // a failed write stays, and fails all that follows
			d.background.Store(nil)
		}
	}()
	return nil
}

// WaitDurable returns nil once the stored entries up to index are on disk. It fails if they cannot
// be written, or when cancel is closed.
func (d *Store) WaitDurable(index uint64, cancel <-chan struct{}) error {
	w := d.background.Load()
	if w == nil || index < w.logs[0].Index {
		return nil
	}
	select {
	case <-w.done:
		return w.err
	case <-cancel:
		return ErrWaitCanceled
	}
}

// flush waits for the background write, if there is one, and returns its error.
func (d *Store) flush() error {
	w := d.background.Load()
	if w == nil {
		return nil
	}
	<-w.done
	return w.err
}

// BackgroundError returns the error of a background write that has failed, without waiting.
func (d *Store) BackgroundError() error {
	w := d.background.Load()
	if w == nil {
		return nil
	}
	select {
	case <-w.done:
		return w.err
	default:
		return nil
	}
}

// unwritten returns the entry at index if it is part of the background write, and otherwise nil.
func (d *Store) unwritten(index uint64) *raft.Log {
	w := d.background.Load()
	if w == nil || index < w.logs[0].Index || index > w.logs[len(w.logs)-1].Index {
		return nil
	}
	return w.logs[index-w.logs[0].Index]
}
