package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distlock/distlock/internal/userfile"
)

// A data directory's history is replaced by a series of renames, so that a crash at any point
// loses nothing and the directory itself can be a mounted volume:
//
//  1. The new files are written to Restoring-TIME.part.
//  2. That is renamed to Restoring-TIME.ready, which commits the replacement.
//  3. The existing data moves to before-restore-TIME.
//  4. Restoring-TIME.ready is renamed to Restoring-TIME.placing.
//  5. Its files move up into the data directory.
//
// FinishReplacing resumes an interrupted replacement.
const (
	Restoring     = "Restoring-"
	partSuffix    = ".part"
	readySuffix   = ".ready"
	placingSuffix = ".placing"
	Aside         = "before-restore-"
	stampLayout   = "20060102T150405.000000000Z"
)

// Rename is a variable so that tests can simulate a crash between the steps.
var Rename = os.Rename

// isData reports whether a directory entry is server data. The directory may also contain
// unrelated files, such as a log, a backup or lost+found.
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

// Replace replaces the data in dir with the files that write creates. The caller must hold the
// directory lock. Replace returns where the old files were moved, or "" if there were none. If
// write fails, nothing has changed. After a later failure, the next start or restore finishes
// the job.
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

// FinishReplacing completes an interrupted Replace, and reports whether there was one. The
// caller must hold the directory lock.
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
		if err := errors.Join(os.Remove(from), userfile.SyncDir(dir)); err != nil {
			return true, err
		}
	}
	return len(ready)+len(placing) > 0, nil
}

// moveAll moves the server data from one directory to another, which it creates if there is any
// data.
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
	return errors.Join(userfile.SyncDir(to), userfile.SyncDir(from))
}

// move renames an entry within a directory and makes the rename durable.
func move(from, to string) error {
	if err := Rename(from, to); err != nil {
		return err
	}
	return userfile.SyncDir(filepath.Dir(to))
}

// Tighten removes group and other permissions from a server's files. Earlier builds relied on
// the directory's mode and the umask.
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
		if err != nil && !errors.Is(err, os.ErrPermission) { // another user's file; opening it gives a better error
			return fmt.Errorf("data directory %s: %w", dir, err)
		}
	}
	return nil
}
