package logstore

import (
	"errors"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// exclusionProbe fails a read that Close could overlap, and a Close that a read could overlap. It probes the
// mutex, because the race in raft-wal lasts only nanoseconds.
type exclusionProbe struct {
	walStore
	closing *sync.RWMutex
}

func (p exclusionProbe) checkRead(index uint64, err error) (uint64, error) {
	if p.closing.TryLock() {
		p.closing.Unlock()
		return 0, errors.New("the log could be closed during a read")
	}
	return index, err
}

func (p exclusionProbe) FirstIndex() (uint64, error) { return p.checkRead(p.walStore.FirstIndex()) }
func (p exclusionProbe) LastIndex() (uint64, error)  { return p.checkRead(p.walStore.LastIndex()) }

func (p exclusionProbe) GetLog(index uint64, l *raft.Log) error {
	_, err := p.checkRead(index, p.walStore.GetLog(index, l))
	return err
}

func (p exclusionProbe) Close() error {
	if p.closing.TryRLock() {
		p.closing.RUnlock()
		return errors.New("the log could be read during Close")
	}
	return p.walStore.Close()
}

func TestReadsAndCloseExcludeEachOther(t *testing.T) {
	store := newFaultyDirectory(t).open(t, 0)
	must(t, store.StoreLog(&raft.Log{Index: 1, Term: 1}))
	store.wal.walStore = exclusionProbe{store.wal.walStore, &store.wal.closing}
	read := func() []error {
		_, firstErr := store.FirstIndex()
		_, lastErr := store.LastIndex()
		return []error{firstErr, lastErr, store.GetLog(1, new(raft.Log))}
	}

	must(t, read()...)
	must(t, store.Close())
	for i, err := range read() {
		if !errors.Is(err, wal.ErrClosed) {
			t.Errorf("read %d after Close = %v, want ErrClosed", i, err)
		}
	}
}
