package logstore

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/replica/datadir"
)

// Configurations tracks the configurations in the log by index. Raft does not expose the
// indexes: in 1.7.3, GetConfiguration returns the members but always reports index 0.
type Configurations struct {
	mu   sync.Mutex
	list []Configuration // in order of index
}

// Configuration is the membership as of a log entry.
type Configuration struct {
	Index   uint64
	Servers raft.Configuration
}

// Add adds the configuration at an index.
func (c *Configurations) Add(index uint64, servers raft.Configuration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := slices.BinarySearchFunc(c.list, index, func(x Configuration, index uint64) int { return cmp.Compare(x.Index, index) })
	if found {
		c.list[i].Servers = servers
	} else {
		c.list = slices.Insert(c.list, i, Configuration{index, servers})
	}
	if n := len(c.list) - 16; n > 0 { // at most one of them is not committed
		c.list = slices.Delete(c.list, 0, n)
	}
}

// record adds the configurations among entries that were written to the log.
func (c *Configurations) record(logs []*raft.Log) {
	for _, l := range logs {
		if l.Type == raft.LogConfiguration {
			c.Add(l.Index, raft.DecodeConfiguration(l.Data))
		}
	}
}

// truncate drops the configurations at or after an index, which were deleted from the log.
func (c *Configurations) truncate(from uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = slices.DeleteFunc(c.list, func(x Configuration) bool { return x.Index >= from })
}

// Latest returns the last configuration, committed or not, or the zero value if there is none.
func (c *Configurations) Latest() Configuration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.list) == 0 {
		return Configuration{}
	}
	return c.list[len(c.list)-1]
}

// Have reports whether a server is in any of the tracked configurations.
func (c *Configurations) Have(id raft.ServerID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.list, func(x Configuration) bool {
		return slices.ContainsFunc(x.Servers.Servers, func(s raft.Server) bool { return s.ID == id })
	})
}

// snapshots wraps raft's snapshot store. It records the configuration of each snapshot,
// including those received from a leader.
type snapshots struct {
	raft.SnapshotStore
	dir     string
	members *Configurations
	// finished is called with the last index of a snapshot once it is on disk.
	finished func(index uint64) error
	failed   func(error)  // a snapshot could not be written; may be nil
	checkDir func() error // see Config.Held
	saveVote func() error
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, servers raft.Configuration, configIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	err := s.checkDir()
	if err == nil {
		err = s.saveVote()
	}
	var sink raft.SnapshotSink
	if err == nil {
		time.Sleep(time.Millisecond) // raft names snapshots by the millisecond, and names must be unique
		sink, err = s.SnapshotStore.Create(version, index, term, servers, configIndex, t)
	}
	if err != nil {
		if s.failed != nil {
			s.failed(err)
		}
		return nil, err
	}
	s.members.Add(configIndex, servers)
	dir := filepath.Join(s.dir, sink.ID()+datadir.Unfinished)
	datadir.Adopt(s.dir, dir)
	return &watchedSink{SnapshotSink: sink, dir: dir,
		finished: func() { s.finished(index) }, failed: s.failed, checkDir: s.checkDir}, nil
}

// watchedSink reports a failure to write a snapshot, and removes the partial files.
type watchedSink struct {
	raft.SnapshotSink
	dir      string // the snapshot's temporary directory
	finished func()
	failed   func(error)
	checkDir func() error
	err      error
}

func (s *watchedSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	return n, s.report(err)
}

func (s *watchedSink) Close() error {
	if err := s.checkDir(); err != nil {
		return errors.Join(s.report(err), s.Cancel())
	}
	err := s.SnapshotSink.Close()
	if err != nil {
		s.remove()
	} else {
		s.finished()
	}
	return s.report(err)
}

func (s *watchedSink) Cancel() error {
	err := s.SnapshotSink.Cancel()
	s.remove()
	return err
}

// remove deletes the partial files. When the disk is full, raft's store leaves them behind and
// keeps state.bin open, so that file is truncated first to free its space.
func (s *watchedSink) remove() {
	os.Truncate(filepath.Join(s.dir, "state.bin"), 0)
	os.RemoveAll(s.dir)
}

// report passes the first error to the failed callback, and returns err.
func (s *watchedSink) report(err error) error {
	if err != nil && s.err == nil {
		s.err = err
		if s.failed != nil {
			s.failed(err)
		}
	}
	return err
}
