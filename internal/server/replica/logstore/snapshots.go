package logstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/lease/machine"
)

var errOvertaken = errors.New("a newer snapshot was installed meanwhile")

// onSnapshot records a snapshot that is on disk. It fails if that is not the newest one, because raft
// would go back to it: it writes its own snapshots while it installs a leader's.
func (d *Store) onSnapshot(meta raft.SnapshotMeta) error {
	for {
		newest := d.snapshot.Load()
		if meta.Index < newest.Index {
			return errOvertaken
		}
		if d.snapshot.CompareAndSwap(newest, &meta) {
			break
		}
	}
	d.Members.Add(meta.ConfigurationIndex, meta.Configuration)
	_ = d.ends.raise(meta.Index) // a failure only weakens the check at the next start
	return nil
}

// snapshots wraps raft's snapshot store, which has this node's snapshots and those from a leader.
type snapshots struct {
	raft.SnapshotStore
	dir string
	// finished is called once a snapshot is on disk. Its error is that of Close.
	finished func(raft.SnapshotMeta) error
	failed   func(error)  // a snapshot could not be written
	checkDir func() error // see Config.Held
	saveVote func() error
	warn     func(what string, err error)
}

// Open implements raft.SnapshotStore. Raft calls it to install a snapshot and to send one, and retries both forever.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, content, err := s.SnapshotStore.Open(id)
	if !errors.Is(err, os.ErrNotExist) { // a newer snapshot may have replaced it
		s.warn("read snapshot "+id, err)
	}
	return meta, content, err
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, servers raft.Configuration,
	configIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	err := s.checkDir()
	if err == nil {
		err = s.saveVote()
	}
	var sink raft.SnapshotSink
	if err == nil {
		time.Sleep(time.Millisecond) // raft names snapshots by the millisecond, and names must be unique
		sink, err = s.SnapshotStore.Create(version, index, term, servers, configIndex, t)
		if err != nil {
			s.removeUnfinished(term, index)
		}
	}
	if err != nil {
		s.failed(err)
		return nil, err
	}
	meta := raft.SnapshotMeta{Index: index, Term: term, Configuration: servers, ConfigurationIndex: configIndex}
	dir := filepath.Join(s.dir, sink.ID()+datadir.Unfinished)
	datadir.Adopt(s.dir, dir)
	return &watchedSink{SnapshotSink: sink, dir: dir,
		finished: func() error { return s.finished(meta) }, failed: s.failed, checkDir: s.checkDir}, nil
}

// removeUnfinished removes the directory that raft's store leaves behind when Create fails. Each retry would add one.
func (s *snapshots) removeUnfinished(term, index uint64) {
	entries, _ := os.ReadDir(s.dir) // the next start removes what remains
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), fmt.Sprintf("%d-%d-", term, index)) && strings.HasSuffix(e.Name(), datadir.Unfinished) {
			os.RemoveAll(filepath.Join(s.dir, e.Name()))
		}
	}
}

// watchedSink reports a failure to write a snapshot, and removes the partial files.
type watchedSink struct {
	raft.SnapshotSink
	dir      string // the snapshot's temporary directory
	finished func() error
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
	if err := s.SnapshotSink.Close(); err != nil {
		s.remove()
		return s.report(err)
	}
	return s.finished()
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
		s.failed(err)
	}
	return err
}

// checkSnapshots rejects a damaged snapshot. Raft would fall back to an older one, but the log
// entries after that one may have been deleted. It returns the newest snapshot, whose index is 0 if
// there is none, and removes unfinished snapshots.
func checkSnapshots(dir string) (newest raft.SnapshotMeta, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, datadir.SnapshotsDir))
	if errors.Is(err, os.ErrNotExist) {
		return newest, nil
	}
	if err != nil {
		return newest, fmt.Errorf("data directory %s: cannot be read: %w", dir, datadir.Cause(err))
	}
	var whole []string
	for _, e := range entries {
		switch {
		case strings.HasSuffix(e.Name(), datadir.Unfinished):
			os.RemoveAll(filepath.Join(dir, datadir.SnapshotsDir, e.Name())) // a failure only wastes space
		case e.IsDir():
			whole = append(whole, e.Name())
		}
	}
	if len(whole) == 0 {
		return newest, nil
	}
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, Kept, hclog.NewNullLogger())
	if err != nil {
		return newest, fmt.Errorf("data directory %s: %w", dir, datadir.CannotWrite(dir, err))
	}
	found, err := store.List()
	if err != nil {
		return newest, err
	}
	known := make(map[string]bool)
	for _, s := range found {
		known[s.ID] = true
	}
	for _, name := range whole {
		if len(found) < min(Kept, len(whole)) && !known[name] {
			return newest, &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir, name, "meta.json"), Err: machine.ErrCorrupt}
		}
	}
	_, content, err := store.Open(found[0].ID) // verifies the checksum
	if err != nil {
		return newest, &datadir.CorruptError{File: filepath.Join(dir, datadir.SnapshotsDir, found[0].ID, "state.bin"), Err: err}
	}
	return *found[0], content.Close()
}
