package logstore

import (
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// walStore is the part of raft-wal that the store uses.
type walStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// closeSafeWAL keeps reads and Close apart, because raft-wal 0.4.2 can panic if they overlap. Raft's shutdown waits
// for the writers, but not for the goroutine that reads a leader's oldest entry for its metrics.
type closeSafeWAL struct {
	walStore
	closing sync.RWMutex
}

// FirstIndex implements raft.LogStore.
func (w *closeSafeWAL) FirstIndex() (uint64, error) {
	w.closing.RLock()
	defer w.closing.RUnlock()
	return w.walStore.FirstIndex()
}

// LastIndex implements raft.LogStore.
func (w *closeSafeWAL) LastIndex() (uint64, error) {
	w.closing.RLock()
	defer w.closing.RUnlock()
	return w.walStore.LastIndex()
}

// GetLog implements raft.LogStore.
func (w *closeSafeWAL) GetLog(index uint64, l *raft.Log) error {
	w.closing.RLock()
	defer w.closing.RUnlock()
	return w.walStore.GetLog(index, l)
}

// Close waits for the reads in progress. Later reads return wal.ErrClosed.
func (w *closeSafeWAL) Close() error {
	w.closing.Lock()
	defer w.closing.Unlock()
	return w.walStore.Close()
}
