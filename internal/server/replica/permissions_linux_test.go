package replica

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// asNobody runs do with the file permissions of an unprivileged user. If the test is not running
// as root, it runs do as the current user.
func asNobody(do func()) {
	if os.Geteuid() != 0 {
		do()
		return
	}
	done := make(chan struct{})
	go func() { // its locked thread exits with it
		defer close(done)
		runtime.LockOSThread()
		syscall.RawSyscall(syscall.SYS_SETFSUID, nobody, 0, 0)
		do()
	}()
	<-done
}

const nobody = 65534

// TestDirectoryErrorMessages checks that each directory problem is reported in one line that
// names the directory.
func TestDirectoryErrorMessages(t *testing.T) {
	above, err := os.MkdirTemp("", "distlock")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(above) })
	whole := t.TempDir()
	synctest.Test(t, func(t *testing.T) { writeGrants(t, whole, 5) })
	mode := func(file string, mode os.FileMode) func(string) error {
		return func(dir string) error {
			found, err := filepath.Glob(filepath.Join(dir, file))
			if len(found) != 1 {
				err = errors.New("no " + file)
			}
			return errors.Join(err, os.Chmod(found[0], mode))
		}
	}
	for name, c := range map[string]struct {
		alter func(dir string) error
		says  string
	}{
		"link to nothing": {func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Symlink("gone", dir)) }, ": it is a symbolic link to gone, which does not exist"},
		"read-only":       {mode("", 0o500), ": cannot be written: permission denied"},
		"lock":            {mode("lock", 0), ": lock cannot be written: permission denied"},
		"identity":        {mode(datadir.IdentityFile, 0), ": identity.json cannot be read: permission denied"},
		"list":            {mode(datadir.MetaFile, 0), ": wal-meta.db cannot be written: permission denied"},
		"segment":         {mode("*.wal", 0), ": 00000000000000000001-0000000000000000.wal cannot be written: permission denied"},
		"snapshots":       {mode(datadir.SnapshotsDir, 0o500), ": snapshots cannot be written: permission denied"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := filepath.Join(above, name)
				if err := os.CopyFS(dir, os.DirFS(whole)); err != nil {
					t.Fatal(err)
				}
				if err := c.alter(dir); err != nil {
					t.Fatal(err)
				}
				if os.Geteuid() == 0 {
					if err := filepath.WalkDir(above, func(path string, _ os.DirEntry, _ error) error { return os.Lchown(path, nobody, nobody) }); err != nil {
						t.Fatal(err)
					}
				}
				asNobody(func() {
					r, err := tryOpen(Config{Dir: dir})
					if err == nil {
						r.Close()
					}
					if want := "data directory " + dir + c.says; err == nil || err.Error() != want {
						t.Errorf("%v\nwant %s", err, want)
					}
				})
				os.Chmod(dir, 0o700)
			})
		})
	}
}
