package replica

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// TestUnrelatedFilesAreIgnored checks that a start as another user, and a restore, both leave
// other users' files in the data directory untouched.
func TestUnrelatedFilesAreIgnored(t *testing.T) {
	dir := dirWithUnrelatedFiles(t)
	synctest.Test(t, func(t *testing.T) {
		asNobody(func() {
			r, err := tryOpen(Config{Dir: dir})
			if err != nil {
				t.Fatal(err)
			}
			r.Close()
		})
		if _, err := Recover(RestoreConfig{Dir: dir, Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
	})
	for name, want := range map[string]os.FileMode{"server.log": 0o644, "backups": 0o755 | os.ModeDir, "backups/monday": 0o644} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode() != want || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			t.Errorf("%s was touched: %v, %v", name, info, err)
		}
	}
}

// dirWithUnrelatedFiles creates a directory owned by the user "nobody", with files owned by the
// test's user.
func dirWithUnrelatedFiles(t *testing.T) string {
	dir, err := os.MkdirTemp("", "distlock")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	writeFiles(t, dir, "server.log", "backups/monday")
	if os.Geteuid() == 0 {
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestRootFilesGoToDirectoryOwner checks that the directory's owner can still start a server
// after root has started one, taken snapshots, or restored the directory.
func TestRootFilesGoToDirectoryOwner(t *testing.T) {
	dir := dirWithUnrelatedFiles(t)
	synctest.Test(t, func(t *testing.T) {
		owned := func(after string) {
			t.Helper()
			for _, name := range []string{"*.wal", datadir.MetaFile, datadir.IdentityFile, datadir.LockFile, datadir.SnapshotsDir, datadir.SnapshotsDir + "/*", datadir.SnapshotsDir + "/*/*"} {
				found, _ := filepath.Glob(filepath.Join(dir, name))
				if len(found) == 0 {
					t.Errorf("after %s there is no %s", after, name)
				}
				for _, file := range found {
					if info, err := os.Stat(file); err != nil || os.Geteuid() == 0 && info.Sys().(*syscall.Stat_t).Uid != nobody {
						t.Errorf("after %s %s is root's, %v", after, file, err)
					}
				}
			}
			asNobody(func() {
				r, err := tryOpen(Config{Dir: dir})
				if err != nil {
					t.Fatalf("after %s: %v", after, err)
				}
				r.Close()
			})
		}
		createWithSnapshot(t, dir)
		owned("a start as root")
		if _, err := Recover(RestoreConfig{Dir: dir, Above: fence.Token(1), Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		owned("a restore by root")
	})
}
