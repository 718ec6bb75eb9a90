package replica

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
)

// TestReplacedDirectoryIsNotWritten checks that a server whose directory was removed, emptied or
// replaced stops with an explanation. It must write nothing to the path, even if a snapshot or
// shutdown happens before the periodic check.
func TestReplacedDirectoryIsNotWritten(t *testing.T) {
	aside := func(t *testing.T, dir string) error { return os.Rename(dir, filepath.Join(t.TempDir(), "aside")) }
	ways := map[string]func(t *testing.T, dir string) (there string, err error){
		"removed": func(_ *testing.T, dir string) (string, error) { return filepath.Dir(dir), os.RemoveAll(dir) },
		"emptied": func(_ *testing.T, dir string) (string, error) {
			return dir, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700))
		},
		"a copy": func(t *testing.T, dir string) (string, error) {
			copied := copyDir(t, dir)
			return dir, errors.Join(aside(t, dir), os.Rename(copied, dir))
		},
		"a link": func(t *testing.T, dir string) (string, error) {
			copied := copyDir(t, dir)
			return copied, errors.Join(aside(t, dir), os.Symlink(copied, dir))
		},
		"a file": func(t *testing.T, dir string) (string, error) {
			return filepath.Dir(dir), errors.Join(aside(t, dir), os.WriteFile(dir, nil, 0o600))
		},
	}
	for when, act := range map[string]func(*testing.T, *Replica){
		"by itself": func(t *testing.T, r *Replica) {
			eventually(t, "it stops", func() bool { return r.Err() != nil })
		},
		"at a snapshot": func(t *testing.T, r *Replica) {
			if err := r.raft.Snapshot().Error(); err == nil {
				t.Error("it wrote a snapshot")
			}
		},
		"at shutdown": func(*testing.T, *Replica) {},
	} {
		for now, replace := range ways {
			t.Run(when+", "+now, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					dir := filepath.Join(t.TempDir(), "data")
					r := open(t, Config{Dir: dir})
					acquire(t, r, 0)
					there, err := replace(t, dir)
					if err != nil {
						t.Fatal(err)
					}
					before := filesIn(t, there)
					act(t, r)
					if err := r.Close(); err == nil || !strings.Contains(err.Error(), "data directory "+dir+" was removed, moved or replaced") {
						t.Errorf("Close returned %v", err)
					}
					if !maps.Equal(before, filesIn(t, there)) {
						t.Error("the server wrote to the replacement")
					}
				})
			})
		}
	}
}

// TestLearnerIsNotAlone checks that with one voter and one learner, only the voter counts as
// alone and keeps running without its directory. The learner can exit safely, because the voter
// would reject it with an empty directory.
func TestLearnerIsNotAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		voter := c.leader()
		learner := c.start(Config{NodeID: "n2", PeerAddress: memnet.Address(), Join: true})
		if _, err := voter.AddMember(learner.MemberID(), learner.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		eventually(t, "n2 is a learner", func() bool { return learner.Role() == lease.RoleLearner })
		if !voter.Alone() || learner.Alone() {
			t.Errorf("the voter is alone: %t, the learner: %t", voter.Alone(), learner.Alone())
		}
	})
}

// TestDirectoryCheckAcceptsIndirectPaths checks that relative paths and symlinks pass the
// directory check.
func TestDirectoryCheckAcceptsIndirectPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Chdir(t.TempDir())
		if err := errors.Join(os.Mkdir("data", 0o700), os.Symlink("data", "link")); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{"data", "./link"} {
			r := open(t, Config{Dir: dir})
			if err := r.dir.check(); err != nil {
				t.Error(err)
			}
			acquire(t, r, 0)
			if err := r.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}

// TestAddMemberFailsWithoutDirectory checks that a server whose directory is gone rejects new
// members, because the history that they would join is lost when it exits.
func TestAddMemberFailsWithoutDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "data")
		r := open(t, Config{Dir: dir, NodeID: "n1", PeerAddress: memnet.Address()})
		defer r.Close()
		acquire(t, r, 0)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it notices", func() bool { return r.Err() != nil })
		if _, err := r.AddMember("n2", memnet.Address(), ""); !errors.Is(err, lease.ErrLogFailed) || !errors.Is(err, ErrDirectoryGone) {
			t.Errorf("AddMember returned %v", err)
		}
	})
}

// failingLog is a log store that fails every write once it is armed.
type failingLog struct {
	raft.LogStore
	armed atomic.Bool
}

func (l *failingLog) StoreLogs(logs []*raft.Log) error {
	if l.armed.Load() {
		return io.ErrShortWrite
	}
	return l.LogStore.StoreLogs(logs)
}

// TestBackupAfterRaftStepsDown covers a change that was in flight when the directory was
// removed. Its write fails and raft steps down, but a backup must still work.
func TestBackupAfterRaftStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, log := filepath.Join(t.TempDir(), "data"), &failingLog{}
		r := open(t, Config{Dir: dir, WrapLog: func(s raft.LogStore) raft.LogStore { log.LogStore = s; return log }})
		defer r.Close()
		acquire(t, r, 0)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it notices", func() bool { return r.Err() != nil })
		log.armed.Store(true)
		r.raft.Apply([]byte{noteMark, '{', '}'}, 0).Error()
		eventually(t, "raft gives up", func() bool { return r.raft.State() != raft.Leader })
		if err := r.Backup(io.Discard); err != nil {
			t.Error(err)
		}
	})
}

// TestBackupWithoutDirectory checks that a server whose directory is gone can still be backed
// up, because it has the only copy. After any other log failure, Backup returns that failure.
func TestBackupWithoutDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "data")
		r := open(t, Config{Dir: dir})
		acquire(t, r, 0)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		eventually(t, "it notices", func() bool { return r.Err() != nil })
		var b bytes.Buffer
		err := r.Backup(&b)
		r.Close()
		if err != nil {
			t.Fatal(err)
		}
		if info, err := CheckBackup(&b); err != nil || info.Locks != 1 {
			t.Errorf("the backup: %+v, %v", info, err)
		}

		failed := open(t, Config{Dir: t.TempDir()})
		defer failed.Close()
		failed.life.fail(io.ErrShortWrite)
		if err := failed.Backup(io.Discard); !errors.Is(err, lease.ErrLogFailed) || !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("with another failure: %v", err)
		}
	})
}
