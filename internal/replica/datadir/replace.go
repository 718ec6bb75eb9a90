package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// A data directory gets another history in steps, each one a rename, so that
// nothing is lost whenever the process ends, and the directory itself may be a
// mounted volume:
//
//  1. the new files are written into Restoring-TIME.part;
//  2. that becomes Restoring-TIME.ready: from now on the change will be completed;
//  3. what the directory had moves into before-restore-TIME;
//  4. Restoring-TIME.ready becomes Restoring-TIME.placing;
//  5. its files move up into the directory.
//
// FinishReplacing continues at the step where it stopped.
const (
	Restoring     = "Restoring-"
	partSuffix    = ".part"
	readySuffix   = ".ready"
	placingSuffix = ".placing"
	Aside         = "before-restore-"
	stampLayout   = "20060102T150405.000000000Z"
)

// Rename is replaced by a test that ends the process between the steps.
var Rename = os.Rename

// isData reports whether an entry of a directory is a server's data. Others may have put
// files beside it: a log, a backup, lost+found.
func isData(name string) bool {
	name = strings.TrimSuffix(name, Unfinished)
	return name == IdentityFile || name == StartsFile || name == MetaFile || name == SnapshotsDir || strings.HasSuffix(name, ".wal")
}

// DataIn lists a server's data in a directory.
func DataIn(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if isData(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Replace gives a directory, which the caller has locked, the files that write
// makes. It returns where the old files are now; "" for none. If write fails,
// nothing has changed; after a later failure the next start or restore goes on.
func Replace(dir string, now time.Time, write func(dir string) error) (movedTo string, err error) {
	old, err := filepath.Glob(filepath.Join(dir, Restoring+"*"+partSuffix))
	if err != nil {
		return "", err
	}
	for _, part := range old {
		if err := os.RemoveAll(part); err != nil {
			return "", err
		}
	}
	stamp := now.UTC().Format(stampLayout)
	base := filepath.Join(dir, Restoring+stamp)
	if err := os.Mkdir(base+partSuffix, 0o700); err != nil {
		return "", err
	}
	if err := write(base + partSuffix); err != nil {
		return "", errors.Join(err, os.RemoveAll(base+partSuffix))
	}
	Adopt(dir, base+partSuffix)
	had, err := DataIn(dir)
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(base+partSuffix))
	}
	if err := move(base+partSuffix, base+readySuffix); err != nil {
		return "", err
	}
	if len(had) > 0 {
		movedTo = filepath.Join(dir, Aside+stamp)
	}
	_, err = FinishReplacing(dir)
	return movedTo, err
}

// FinishReplacing completes what Replace began in a directory that the caller
// has locked, and reports whether there was anything to do.
func FinishReplacing(dir string) (found bool, err error) {
	ready, err := filepath.Glob(filepath.Join(dir, Restoring+"*"+readySuffix))
	if err != nil {
		return false, err
	}
	for _, from := range ready {
		base := strings.TrimSuffix(from, readySuffix)
		aside := filepath.Join(dir, Aside+strings.TrimPrefix(filepath.Base(base), Restoring))
		if err := moveAll(dir, aside); err != nil {
			return true, err
		}
		Adopt(dir, aside)
		if err := move(from, base+placingSuffix); err != nil {
			return true, err
		}
	}
	placing, err := filepath.Glob(filepath.Join(dir, Restoring+"*"+placingSuffix))
	if err != nil {
		return false, err
	}
	for _, from := range placing {
		if err := moveAll(from, dir); err != nil {
			return true, err
		}
		if err := errors.Join(os.Remove(from), SyncDir(dir)); err != nil {
			return true, err
		}
	}
	return len(ready)+len(placing) > 0, nil
}

// moveAll moves the data of one directory into another, which is made if there
// is any data.
func moveAll(from, to string) error {
	names, err := DataIn(from)
	if err != nil || len(names) == 0 {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		if err := Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return errors.Join(SyncDir(to), SyncDir(from))
}

// move renames within a directory, and waits until that is on the disk.
func move(from, to string) error {
	if err := Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SyncDir makes changes to a directory's entries durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Tighten removes the rights of others from a server's files: earlier builds left them to
// the directory's own mode and the umask.
func Tighten(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		if !isData(name) && name != LockFile && name != PortFile && !strings.HasPrefix(name, Restoring) && !strings.HasPrefix(name, Aside) {
			continue
		}
		err := filepath.WalkDir(filepath.Join(dir, name), func(path string, e os.DirEntry, err error) error {
			if err != nil || e.Type()&os.ModeSymlink != 0 {
				return err
			}
			info, err := e.Info()
			if err != nil || info.Mode().Perm()&0o077 == 0 {
				return err
			}
			return os.Chmod(path, info.Mode().Perm()&^0o077)
		})
		if err != nil && !errors.Is(err, os.ErrPermission) { // another user's: opening it says more
			return fmt.Errorf("data directory %s: %w", dir, err)
		}
	}
	return nil
}
