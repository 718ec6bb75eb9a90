package replica

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server/replica/datadir"
	"github.com/distlock/distlock/internal/server/replica/logstore"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/lease"
	"github.com/distlock/distlock/lease/machine"
)

func writeFiles(t *testing.T, dir string, files ...string) {
	t.Helper()
	for _, f := range files {
		path := filepath.Join(dir, f)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(f), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// filesIn lists the files below a directory, with their content.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		name, _ := filepath.Rel(dir, path)
		all[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestReplaceSurvivesCrashAtEveryStep checks that after a crash at any step of replacing a
// directory's history, the next start finds either the complete old history or the complete new
// one, and the old one is preserved.
func TestReplaceSurvivesCrashAtEveryStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer func() { datadir.Rename = os.Rename }()
		died := errors.New("died")
		for _, before := range []bool{true, false} { // died before the rename, or after it
			for step := 1; ; step++ {
				dir := t.TempDir()
				writeFiles(t, dir, "lock", "lost+found/x", "server.log", "identity.json", "a.wal", "snapshots/1/state")
				n := 0
				datadir.Rename = func(from, to string) error {
					if n++; n > step || n == step && before {
						return died
					}
					if err := os.Rename(from, to); err != nil {
						return err
					}
					if n == step {
						return died
					}
					return nil
				}
				_, err := datadir.Replace(dir, time.Unix(1, 2), func(to string) error {
					if err := os.WriteFile(filepath.Join(to, "identity.json"), []byte("new"), 0o600); err != nil {
						return err
					}
					return os.WriteFile(filepath.Join(to, "b.wal"), []byte("new"), 0o600)
				})
				datadir.Rename = os.Rename
				done := err == nil
				if !done && !errors.Is(err, died) {
					t.Fatal(err)
				}
				if _, err := datadir.FinishReplacing(dir); err != nil {
					t.Fatalf("step %d: %v", step, err)
				}
				got := filesIn(t, dir)
				want := map[string]string{"lock": "lock", "lost+found/x": "lost+found/x", "server.log": "server.log"}
				switch aside := datadir.Aside + "19700101T000001.000000002Z/"; got["identity.json"] {
				case "identity.json":
					if step > 1 || !before {
						t.Fatalf("step %d: the new history is lost: %v", step, got)
					}
					for _, f := range []string{"identity.json", "a.wal", "snapshots/1/state"} {
						want[f] = f
					}
					part := datadir.Restoring + "19700101T000001.000000002Z.part/"
					want[part+"identity.json"], want[part+"b.wal"] = "new", "new"
				case "new":
					want["identity.json"], want["b.wal"] = "new", "new"
					for _, f := range []string{"identity.json", "a.wal", "snapshots/1/state"} {
						want[aside+f] = f
					}
				}
				if fmt.Sprint(got) != fmt.Sprint(want) {
					t.Fatalf("step %d:\n%v\nwant\n%v", step, got, want)
				}
				if done {
					if step < 5 {
						t.Fatalf("only %d renames", step)
					}
					break
				}
			}
		}
	})
}

// TestStartFinishesInterruptedRestore checks that Open completes an interrupted restore.
func TestStartFinishesInterruptedRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer func() { datadir.Rename = os.Rename }()
		dir := t.TempDir()
		r := open(t, Config{Dir: dir})
		acquire(t, r, 1)
		var b bytes.Buffer
		if err := r.Backup(&b); err != nil {
			t.Fatal(err)
		}
		old := r.ClusterID()
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		n := 0
		datadir.Rename = func(from, to string) error {
			if n++; n > 2 {
				return errors.New("died")
			}
			return os.Rename(from, to)
		}
		if _, err := Restore(RestoreConfig{Dir: dir, From: &b, Force: true, Now: time.Unix(5, 0)}); err == nil {
			t.Fatal("it did not die")
		}
		datadir.Rename = os.Rename
		store := lease.NewStore(0)
		r = open(t, Config{Dir: dir, Store: store})
		if r.ClusterID() == old || r.Restored() == nil || store.View().LastToken() < machine.HistoryGap {
			t.Errorf("cluster %s, restored %v, tokens %d", r.ClusterID(), r.Restored(), store.View().LastToken())
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestRestoreIntoVolume checks that a data directory can be a mount point. It is never renamed,
// and the file system's own files are left alone.
func TestRestoreIntoVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := open(t, Config{Dir: t.TempDir()})
		acquire(t, r, 1)
		var b bytes.Buffer
		if err := r.Backup(&b); err != nil {
			t.Fatal(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		parent := t.TempDir()
		dir := filepath.Join(parent, "volume")
		writeFiles(t, dir, "lost+found/x")
		before, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			res, err := Restore(RestoreConfig{Dir: dir, From: bytes.NewReader(b.Bytes()), Force: i > 0, Now: time.Unix(int64(i), 0)})
			if err != nil || (res.MovedTo != "") != (i > 0) {
				t.Fatalf("%+v, %v", res, err)
			}
			after, err := os.Stat(dir)
			if err != nil || !os.SameFile(before, after) {
				t.Fatalf("the directory was replaced: %v", err)
			}
			if filesIn(t, dir)["lost+found/x"] == "" {
				t.Fatal("lost+found was touched")
			}
			if err := open(t, Config{Dir: dir}).Close(); err != nil {
				t.Fatal(err)
			}
		}
		beside, err := os.ReadDir(parent)
		if err != nil || len(beside) != 1 {
			t.Errorf("next to the directory: %v, %v", beside, err)
		}
	})
}

// sleepUntilTokenEpoch advances synctest's fake clock, which starts in 2000, to tokenEpoch.
// Before then, tokens do not follow the clock.
func sleepUntilTokenEpoch() { time.Sleep(time.Until(tokenEpoch)) }

// restoredTwice restores the backup of a server with one lock into two directories, and returns
// them.
func restoredTwice(t *testing.T) (first, second string) {
	t.Helper()
	sleepUntilTokenEpoch()
	r := open(t, Config{Dir: t.TempDir()})
	acquire(t, r, 0)
	var b bytes.Buffer
	if err := errors.Join(r.Backup(&b), r.Close()); err != nil {
		t.Fatal(err)
	}
	first, second, now := t.TempDir(), t.TempDir(), time.Now()
	for _, dir := range []string{first, second} {
		if _, err := Restore(RestoreConfig{Dir: dir, From: bytes.NewReader(b.Bytes()), HoldersStopped: true, Now: now}); err != nil {
			t.Fatal(err)
		}
	}
	return first, second
}

// TestTokensAreFixedWhenFirstServed restores a backup twice and serves the copies in turn. The
// second copy's tokens must begin above the first's.
func TestTokensAreFixedWhenFirstServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := restoredTwice(t)
		last := fence.Token(0)
		for i, dir := range []string{first, first, second, second} {
			store := lease.NewStore(0)
			r := open(t, Config{Dir: dir, Store: store})
			begins := store.View().LastToken()
			acquire(t, r, 1+i)
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
			if again := i%2 == 1; begins < last || again && begins != last {
				t.Errorf("start %d: tokens continue above %d, after %d", i+1, begins, last)
			}
			last = store.View().LastToken()
		}
	})
}

// TestTokensRiseAfterFailedStart restores a backup twice. The second copy fails to start, and
// then the first is served. The second copy's tokens must still be higher.
func TestTokensRiseAfterFailedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := restoredTwice(t)
		taken, err := memnet.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer taken.Close()
		if r, err := tryOpen(Config{Dir: second, PeerAddress: taken.Addr().String()}); err == nil {
			r.Close()
			t.Fatal("it listened on a port that is in use")
		}
		last := fence.Token(0)
		for i, dir := range []string{first, second} {
			store := lease.NewStore(0)
			r := open(t, Config{Dir: dir, Store: store})
			acquire(t, r, 1+i)
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
			now := store.View().LastToken()
			if now <= last {
				t.Errorf("token %d was granted after %d", now, last)
			}
			last = now
		}
	})
}

// TestRestoredMemberWithoutGrants covers a restored member that others joined before it granted
// anything. Its state must still match theirs after a restart.
func TestRestoredMemberWithoutGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, _ := restoredTwice(t)
		c := &cluster{t: t, net: newNetwork(), nodes: make(map[string]*node)}
		n1 := c.start(Config{Dir: dir, NodeID: "n1", PeerAddress: memnet.Address()})
		c.leader()
		n2 := c.start(Config{NodeID: "n2", PeerAddress: memnet.Address(), Join: true})
		if _, err := n1.AddMember(n2.MemberID(), n2.cfg.PeerAddress, ""); err != nil {
			t.Fatal(err)
		}
		c.waitConverged(n1)
		c.start(c.stop(n1))
		c.waitConverged(c.leader())
	})
}

// TestLaterRestoreHasHigherTokens checks that a restore or recovery begins above the tokens of
// all earlier ones from the same history, regardless of backup, member or directory. Within one
// directory, this holds even if the clock is wrong.
func TestLaterRestoreHasHigherTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sleepUntilTokenEpoch()
		dir, now, n := t.TempDir(), time.Now().Add(time.Hour), 0 // after the backups
		// grant returns the token of a new grant in a directory, and a backup from after it.
		grant := func(dir string) (fence.Token, []byte) {
			r := open(t, Config{Dir: dir})
			defer func() {
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
			}()
			n++
			out, err := propose(r, &machine.Acquire{Request: machine.RequestID(n), Names: []string{fmt.Sprint(n)}, Mode: machine.Exclusive, TTL: 1e9})
			var b bytes.Buffer
			if err == nil {
				err = r.Backup(&b)
			}
			if err != nil || out.Results[0].Hold == nil {
				t.Fatalf("%+v, %v", out, err)
			}
			return out.Results[0].Hold.Token, b.Bytes()
		}
		_, early := grant(dir)
		copied := t.TempDir() // like another member's directory
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			grant(dir)
		}
		_, late := grant(dir)

		restored := t.TempDir()
		last := fence.Token(0)
		var newest bytes.Buffer // a backup of the previous history
		for i, cfg := range []RestoreConfig{
			{Dir: restored, From: bytes.NewReader(late), Now: now},
			{Dir: restored, From: bytes.NewReader(late), Now: time.Unix(1, 0), Force: true}, // the clock was set back
			{Dir: t.TempDir(), From: bytes.NewReader(late), Now: now.Add(time.Second)},
			{Dir: t.TempDir(), From: &newest, Now: now.Add(2 * time.Second)},
			{Dir: t.TempDir(), From: &newest, Now: now.Add(3 * time.Second)},
			{Dir: t.TempDir(), From: bytes.NewReader(early), Now: now.Add(4 * time.Second)},
			{Dir: dir, Now: now.Add(5 * time.Second)},
			{Dir: dir, Now: now.Add(6 * time.Second)},
			{Dir: copied, Now: now.Add(7 * time.Second)},
		} {
			cfg.HoldersStopped = true
			begin := Restore
			if cfg.From == nil {
				begin = Recover
			}
			res, err := begin(cfg)
			if err != nil || res.TokensAbove < last {
				t.Fatalf("history %d begins above %d, and token %d was minted: %v", i, res.TokensAbove, last, err)
			}
			var backup []byte
			last, backup = grant(cfg.Dir)
			newest.Reset()
			newest.Write(backup)
		}
	})
}

// TestTokensWithWrongClock checks that the clock is ignored if it is behind the old state, or
// was ahead when the old history was created.
func TestTokensWithWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
		if got := tokensAbove(5, now, now.Add(-time.Hour)); got != 5+machine.HistoryGap {
			t.Errorf("with a clock behind the backup: %d", got)
		}
		ahead := tokensAbove(5, now, now.AddDate(1, 0, 0))
		if got := tokensAbove(ahead+9, now, now); got != ahead+9+machine.HistoryGap {
			t.Errorf("after a clock that was ahead: %d, and the old history began above %d", got, ahead)
		}
		if got := tokensAbove(5, now, now.AddDate(100, 0, 0)); got > fence.MaxToken/4 {
			t.Errorf("in a hundred years: %d", got)
		}
	})
}

// TestFailedRestoreLeavesNothing checks that a rejected restore leaves no files behind.
func TestFailedRestoreLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent := t.TempDir()
		r := open(t, Config{Dir: t.TempDir()})
		var b bytes.Buffer
		if err := r.Backup(&b); err != nil {
			t.Fatal(err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		for _, cfg := range []RestoreConfig{
			{From: bytes.NewReader(b.Bytes()[:b.Len()-1])},
			{From: bytes.NewReader(b.Bytes()), Above: 1<<53 - 1},
		} {
			cfg.Dir, cfg.Now = filepath.Join(parent, "new"), time.Unix(1, 0)
			if _, err := Restore(cfg); err == nil {
				t.Fatal("restored")
			}
			if left, _ := os.ReadDir(parent); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
		}
		if _, err := Recover(RestoreConfig{Dir: filepath.Join(parent, "none"), Now: time.Unix(1, 0)}); !errors.Is(err, ErrNoHistory) {
			t.Errorf("recovered nothing: %v", err)
		}
		if left, _ := os.ReadDir(parent); len(left) > 0 {
			t.Errorf("left: %v", left)
		}
	})
}

// TestRecoverSurvivor checks that a surviving member becomes a single-node cluster with all its
// data, and that a stopped server's directory can be backed up like a running server.
func TestRecoverSurvivor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		l := c.leader()
		for i := range 30 {
			acquire(t, l.Replica, i)
		}
		id := c.others(l)[0]
		survivor := c.nodes[id]
		last := l.raft.LastIndex()
		eventually(t, "the survivor has everything", func() bool { return survivor.raft.AppliedIndex() >= last })
		old, dir := l.ClusterID(), survivor.cfg.Dir
		if _, err := Recover(RestoreConfig{Dir: dir, Now: time.Unix(9, 0)}); !errors.Is(err, datadir.ErrLocked) {
			t.Fatalf("recovered under a running server: %v", err)
		}
		for _, n := range c.nodes {
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
		}
		before := filesIn(t, dir)
		var b bytes.Buffer
		info, err := BackupDirectory(dir, &b, "v", time.Unix(8, 0))
		if err != nil || info.ClusterID != old || info.Leases != 30 || info.LastToken != 30 {
			t.Fatalf("%+v, %v", info, err)
		}
		if checked, err := CheckBackup(&b); err != nil || checked != info {
			t.Fatalf("%+v, %v", checked, err)
		}
		if after := filesIn(t, dir); len(after) != len(before) {
			t.Errorf("a backup changed the directory: %v", after)
		}
		res, err := Recover(RestoreConfig{Dir: dir, HoldersStopped: true, Now: time.Unix(9, 0)})
		if err != nil || res.NodeID != id || res.NewClusterID == old || res.Leases != 30 || uint64(res.TokensAbove) != 30+machine.HistoryGap {
			t.Fatalf("%+v, %v", res, err)
		}
		kept := filesIn(t, res.MovedTo)
		for name := range before {
			if _, ok := kept[name]; !ok && name != "lock" && name != "wal-meta.db" {
				t.Errorf("%s is gone", name)
			}
		}
		r := open(t, Config{Dir: dir})
		if r.ClusterID() != res.NewClusterID || len(r.configuration().Servers.Servers) != 1 {
			t.Errorf("cluster %s, members %v", r.ClusterID(), r.configuration().Servers)
		}
		out, err := propose(r, &machine.Acquire{Request: 1e6, Names: []string{"lock/0"}, Mode: machine.Exclusive, TTL: 1e9})
		if err != nil || out.Results[0].Hold == nil || out.Results[0].Hold.Token <= res.TokensAbove {
			t.Fatalf("the first grant of the new history: %+v, %v", out, err)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestOtherDirectoriesKeepTheirModes checks that a file that is merely named like server data
// keeps its mode, and that the start is rejected.
func TestOtherDirectoriesKeepTheirModes(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, "notes.wal")
	if _, err := tryOpen(Config{Dir: dir}); err == nil {
		t.Error("a server started over them")
	}
	if info, err := os.Stat(filepath.Join(dir, "notes.wal")); err != nil || info.Mode().Perm()&0o077 == 0 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
}

// TestFilesAreOwnerOnly checks that only the owner can read the files in a data directory,
// regardless of the directory's mode.
func TestFilesAreOwnerOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		writeFiles(t, dir, "lost+found/x")
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		createWithSnapshot(t, dir)
		writeFiles(t, dir, "00000000000000000009-0000000000000000.wal.tmp") // world-readable
		r := open(t, Config{Dir: dir})
		defer r.Close()
		var readable []string
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || path == dir || e.Name() == "lost+found" || filepath.Base(filepath.Dir(path)) == "lost+found" {
				return err
			}
			if info, err := e.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
				readable = append(readable, path)
			}
			return nil
		})
		if err != nil || len(readable) > 0 {
			t.Errorf("others may read %v, %v", readable, err)
		}
		if info, err := os.Stat(filepath.Join(dir, "lost+found", "x")); err != nil || info.Mode().Perm() != 0o644 {
			t.Errorf("lost+found was touched: %v, %v", info.Mode(), err)
		}
	})
}

// TestSnapshotPredatesClusterID covers a snapshot that was taken before the directory learned
// the cluster ID.
func TestSnapshotPredatesClusterID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := open(t, Config{Dir: dir})
		eventually(t, "the id is known", func() bool { return r.ClusterID() != "" })
		id := r.ClusterID()
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(dir, datadir.SnapshotsDir)); err != nil {
			t.Fatal(err)
		}
		d, err := logstore.Open(logstore.Config{Dir: dir, Logger: zap.NewNop(), SegmentSize: 1 << 20}, func(err error) { t.Error(err) })
		if err != nil {
			t.Fatal(err)
		}
		// A snapshot as of entry 1, the configuration; later entries are in the
		// log.
		c := d.Members.Latest()
		_, transport := raft.NewInmemTransport("n1")
		sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, 1, 1, c.Servers, c.Index, transport)
		if err != nil {
			t.Fatal(err)
		}
		if err := (snapshot{note{}, machine.New(0).Copy()}).Persist(sink); err != nil {
			t.Fatal(err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		r = open(t, Config{Dir: dir})
		defer r.Close()
		acquire(t, r, 1)
		if err := r.Err(); err != nil || r.ClusterID() != id {
			t.Errorf("cluster %s, not %s: %v", r.ClusterID(), id, err)
		}
	})
}
