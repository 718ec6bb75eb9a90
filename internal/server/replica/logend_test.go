package replica

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/server/replica/peer"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

// closeAsIfKilled closes a node and leaves its directory as kill -9 would. Only a clean shutdown
// records where the log ends.
func closeAsIfKilled(t *testing.T, r *Replica) {
	t.Helper()
	waitForLevel(t, r, machine.NewestLevel) // nothing is being written
	file := filepath.Join(r.cfg.Dir, datadir.IdentityFile)
	text, err := os.ReadFile(file)
	if err := errors.Join(err, r.Close(), os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// remove, truncate and truncateHalf damage a file as an interrupted copy would.
func remove(path string) error   { return os.RemoveAll(path) }
func truncate(path string) error { return os.Truncate(path, 0) }
func truncateHalf(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, info.Size()/2)
}

// truncateInData truncates a segment in the middle of its entries.
func truncateInData(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, int64(usedBytes(text)/2))
}

// zeroSecondHalf zeroes the second half of a segment's entries and keeps its size.
func zeroSecondHalf(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	clear(text[usedBytes(text)/2:])
	return os.WriteFile(path, text, 0o600)
}

// corruptionMessage checks that err is a one-line CorruptError for dir, and returns its text.
func corruptionMessage(t *testing.T, dir string, err error) string {
	t.Helper()
	var corrupt *datadir.CorruptError
	if !errors.As(err, &corrupt) || !strings.Contains(err.Error(), dir) || strings.Contains(err.Error(), "\n") {
		t.Errorf("want a one-line error that names the damaged file: %v", err)
		return ""
	}
	return err.Error()
}

// TestDamagedNewestSegment checks that a missing or partial newest segment is rejected, because
// acknowledged entries are lost. raft-wal alone would recreate or truncate it.
func TestDamagedNewestSegment(t *testing.T) {
	ways := []struct {
		name   string
		damage func(string) error
		says   string
		killed bool // also detected after kill -9
	}{
		{"missing", remove, "it is missing", true},
		{"empty", truncate, "it is empty", true},
		{"cut inside its data", truncateInData, "it is truncated", true},
		{"without half of its data", zeroSecondHalf, "entries from", false},
	}
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, killed := range []bool{false, true} {
					if killed && !way.killed {
						continue
					}
					dir := t.TempDir()
					r := open(t, Config{Dir: dir})
					for i := range 20 {
						acquire(t, r, i)
					}
					if killed {
						closeAsIfKilled(t, r)
					} else if err := r.Close(); err != nil {
						t.Fatal(err)
					}
					if err := way.damage(filepath.Join(dir, logstore.NewestSegment(dir))); err != nil {
						t.Fatal(err)
					}
					for range 2 { // a rejected start repairs nothing
						r, err := tryOpen(Config{Dir: dir})
						if err == nil {
							r.Close()
						}
						if said := corruptionMessage(t, dir, err); !strings.Contains(said, way.says) || !strings.Contains(said, ".wal") {
							t.Errorf("killed %v: %q", killed, said)
						}
					}
				}
			})
		})
	}
	t.Run("of a member", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, nil)
			l := c.leader()
			for i := range 20 {
				acquire(t, l.Replica, i)
			}
			c.waitConverged(l)
			cfg := c.stop(c.nodes[c.others(l)[0]])
			whole := copyDir(t, cfg.Dir)
			for _, way := range ways {
				if err := errors.Join(os.RemoveAll(cfg.Dir), os.CopyFS(cfg.Dir, os.DirFS(whole)), way.damage(filepath.Join(cfg.Dir, logstore.NewestSegment(cfg.Dir)))); err != nil {
					t.Fatal(err)
				}
				_, err := c.tryStart(cfg)
				if said := corruptionMessage(t, cfg.Dir, err); !strings.Contains(said, way.says) || !strings.Contains(said, "distlock cluster remove "+cfg.NodeID) {
					t.Errorf("%s: %q", way.name, said)
				}
			}
		})
	})
}

// TestDamagedFiles checks that whichever file is missing, empty or truncated, a start either
// recovers everything that was acknowledged, or fails with a one-line error and keeps the log
// files.
func TestDamagedFiles(t *testing.T) {
	const n = 300
	whole := t.TempDir()
	cfg := Config{Dir: whole, SegmentSize: 1 << 13, TrailingEntries: 10, PeerAddress: memnet.Address(), ElectionTimeout: 50 * time.Millisecond}
	r := open(t, cfg)
	if err := r.peers.Starts().Record("n2", peer.Start{Start: 1, Nonce: peer.RandomID()}); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		acquire(t, r, i)
		if i == n/3 || i == n/2 {
			if err := r.raft.Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}

	var paths []string // relative paths of files and directories
	err := filepath.WalkDir(whole, func(path string, _ fs.DirEntry, err error) error {
		if path != whole {
			paths = append(paths, strings.TrimPrefix(path, whole+"/"))
		}
		return err
	})
	if err != nil || len(logstore.Segments(whole)) < 3 {
		t.Fatal(paths, err)
	}
	check := func(name string, damage func(string) error, damaged ...string) {
		t.Run(name+" "+strings.Join(damaged, " "), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := cfg
				cfg.Dir, cfg.Store = copyDir(t, whole), lease.NewStore(0)
				for _, path := range damaged {
					if err := damage(filepath.Join(cfg.Dir, path)); err != nil {
						t.Fatal(err)
					}
				}
				before := logstore.Segments(cfg.Dir)
				r, err := tryOpen(cfg)
				if err != nil {
					corruptionMessage(t, cfg.Dir, err)
					if after := logstore.Segments(cfg.Dir); len(after) < len(before) {
						t.Errorf("of %v it left %v", before, after)
					}
					return
				}
				defer r.Close()
				waitLeader(t, r)
				if got := countLocks(t, cfg.Store); got != n {
					t.Errorf("%d locks of %d, and no error", got, n)
				}
			})
		})
	}
	for _, path := range paths {
		check("missing", remove, path)
		if info, err := os.Stat(filepath.Join(whole, path)); err != nil || info.IsDir() || info.Size() == 0 {
			continue
		}
		check("empty", truncate, path)
		check("half", truncateHalf, path)
	}
	log := logstore.Segments(whole)
	check("missing", remove, log...)
	check("missing", remove, append(log, datadir.MetaFile)...)
	check("missing", remove, append(log, datadir.MetaFile, datadir.SnapshotsDir)...)
	check("missing", remove, datadir.IdentityFile, datadir.MetaFile)
	check("missing", remove, datadir.IdentityFile, datadir.MetaFile, datadir.SnapshotsDir)
	check("missing", remove, append(log, datadir.IdentityFile, datadir.MetaFile)...)
}

// TestStaleSegmentList covers a wal-meta.db that predates the newest segment. raft-wal alone
// would delete the unlisted segments.
func TestStaleSegmentList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeGrants(t, dir, 1)
		old, err := os.ReadFile(filepath.Join(dir, datadir.MetaFile))
		if err != nil {
			t.Fatal(err)
		}
		r := open(t, Config{Dir: dir})
		if err := r.raft.Apply(append([]byte{noteMark, '{', '}'}, bytes.Repeat([]byte(" "), 1<<20)...), 0).Error(); err != nil {
			t.Fatal(err)
		}
		acquire(t, r, 1)
		if err := errors.Join(r.Close(), os.WriteFile(filepath.Join(dir, datadir.MetaFile), old, 0o600)); err != nil {
			t.Fatal(err)
		}
		before := logstore.Segments(dir)
		_, err = tryOpen(Config{Dir: dir})
		if said, after := corruptionMessage(t, dir, err), logstore.Segments(dir); !strings.Contains(said, datadir.MetaFile) || len(before) != 2 || len(after) != 2 {
			t.Errorf("%q; of %v it left %v", said, before, after)
		}
	})
}

// TestDamagedRestoredDirectory covers a restored directory that has not been started yet, and so
// has only a snapshot.
func TestDamagedRestoredDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := writeHistory(dir, "n1", "", snapshot{note{ClusterID: "c"}, machine.New(0).Copy()}); err != nil {
			t.Fatal(err)
		}
		if err := remove(filepath.Join(dir, datadir.SnapshotsDir)); err != nil {
			t.Fatal(err)
		}
		_, err := tryOpen(Config{Dir: dir})
		corruptionMessage(t, dir, err)
	})
}

// TestDamagedIdentity checks the identity checksum. One changed character would turn the node
// into another member, which would wait for a leader forever.
func TestDamagedIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeGrants(t, dir, 1)
		file := filepath.Join(dir, datadir.IdentityFile)
		whole, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, before := range []string{`"clusterId":"`, `"nodeId":"n`, `"incarnation":"`, `"be`, `"index":`, `"checksum":"`} {
			at := bytes.Index(whole, []byte(before)) + len(before)
			damaged := bytes.Clone(whole)
			damaged[at] ^= 1
			if err := os.WriteFile(file, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			r, err := tryOpen(Config{Dir: dir})
			if err == nil {
				r.Close()
			}
			if said := corruptionMessage(t, dir, err); !strings.Contains(said, datadir.IdentityFile+" is damaged (its checksum does not match)") {
				t.Errorf("after %s: %s", before, said)
			}
		}
		if err := os.WriteFile(file, whole, 0o600); err != nil {
			t.Fatal(err)
		}
		open(t, Config{Dir: dir}).Close()
	})
}

// TestLegacyDirectoryGainsProtection checks that a directory from a build that stored neither
// the log end nor a checksum is accepted as is, and protected from then on.
func TestLegacyDirectoryGainsProtection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeGrants(t, dir, 20)
		file := filepath.Join(dir, datadir.IdentityFile)
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		before, _, found := strings.Cut(string(text), `,"logEnd"`)
		if !found {
			t.Fatalf("%s", text)
		}
		if err := os.WriteFile(file, []byte(before+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
		store := lease.NewStore(0)
		r := open(t, Config{Dir: dir, Store: store})
		if got := countLocks(t, store); got != 20 {
			t.Errorf("%d locks", got)
		}
		closeAsIfKilled(t, r)
		if err := remove(filepath.Join(dir, logstore.NewestSegment(dir))); err != nil {
			t.Fatal(err)
		}
		_, err = tryOpen(Config{Dir: dir})
		corruptionMessage(t, dir, err)
	})
}

// TestKilledAfterInstallingSnapshot covers a crash after a leader's snapshot was stored but
// before the log was truncated. Raft would append after the snapshot, and raft-wal rejects
// entries that do not follow its last one.
func TestKilledAfterInstallingSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeGrants(t, dir, 5)
		d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 20}, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		const index = 1000
		c := d.Members.Latest()
		_, transport := raft.NewInmemTransport("n1")
		sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, index, 2, c.Servers, c.Index, transport)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join((snapshot{note{}, machine.New(0).Copy()}).Persist(sink), d.Close()); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			store := lease.NewStore(0)
			r := open(t, Config{Dir: dir, Store: store})
			if got := countLocks(t, store); got != i {
				t.Errorf("%d locks, want %d", got, i)
			}
			acquire(t, r, i)
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestKilledWhileCreatingSegment covers a segment file that does not exist yet or is not fully
// preallocated.
func TestKilledWhileCreatingSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, size := range []int64{-1, 0, 5000} {
			dir := t.TempDir()
			r := open(t, Config{Dir: dir})
			acquire(t, r, 0)
			closeAsIfKilled(t, r)
			// Entries fill the segment, and the next one is listed.
			d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 20}, func(err error) { t.Error(err) })
			if err != nil {
				t.Fatal(err)
			}
			last, err := d.LastIndex()
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(d.StoreLog(&raft.Log{Index: last + 1, Term: 2, Type: raft.LogNoop, Data: make([]byte, 1<<20)}), d.StoreLog(&raft.Log{Index: last + 2, Term: 2, Type: raft.LogNoop}),
				d.DeleteRange(last+2, last+2), d.Close()); err != nil {
				t.Fatal(err)
			}
			file := filepath.Join(dir, logstore.NewestSegment(dir))
			if size < 0 {
				err = os.Remove(file)
			} else {
				err = os.Truncate(file, size)
			}
			if err != nil {
				t.Fatal(err)
			}
			r = open(t, Config{Dir: dir})
			acquire(t, r, 1)
			closeAsIfKilled(t, r)
			if info, err := os.Stat(file); err != nil || info.Size() < 1<<20 {
				t.Errorf("%v, %v", info, err)
			}
			if err := truncateInData(file); err != nil {
				t.Fatal(err)
			}
			_, err = tryOpen(Config{Dir: dir})
			corruptionMessage(t, dir, err)
		}
	})
}
