// Package datadir names, locks and writes the files of a server's data directory.
//
// A server calls Lock, then FinishReplacing and Tighten, and writes small files with WriteFile. A
// restore calls Lock, then Replace, which swaps in another history by a series of renames. The lock
// is advisory: it does not keep other programs from changing the files.
//
// Its tests need a replica, and `make test-server` runs them.
package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/distlock/distlock/internal/flock"
	"github.com/distlock/distlock/internal/fsync"
	"github.com/distlock/distlock/internal/userfile"
)

// File names in a data directory. Any other file does not belong to the server.
const (
	IdentityFile = "identity.json"
	StartsFile   = "peers.json"  // the starts of other members
	MetaFile     = "wal-meta.db" // raft-wal's list of segments, and raft's term and vote
	SnapshotsDir = "snapshots"
	Unfinished   = ".tmp" // suffix of a file that is still being written
	LockFile     = "lock" // a running server keeps this open and locked

	// PortFile records which server claimed a default data directory. It is not part of the server's
	// data.
	PortFile = "port"
)

// ErrLocked indicates that another server is using the data directory.
var ErrLocked = errors.New("another distlock server is using it")

// CorruptError indicates that a file in the data directory is damaged. Continuing would be
// unsafe, because acknowledged changes may be missing.
type CorruptError struct {
	File string
	Err  error
	// Member is the node's name if it has a peer address, in which case other members may have all
	// the data.
	Member string
}

func (e *CorruptError) Error() string {
	why, replace := e.Err, ""
	if errors.Is(why, os.ErrNotExist) {
		why = errors.New("it is missing")
	}
	if e.Member != "" {
		replace = "replace this member: " + StartAnew(e.Member) + "; or, if it was the only member, "
	}
	return fmt.Sprintf("%s is damaged (%v): refusing to start, because acknowledged locks may be missing; "+
		"%srestore a backup with 'distlock cluster restore', or stop all lock holders and move the directory away to start empty", e.File, why, replace)
}

// Unwrap returns the underlying error.
func (e *CorruptError) Unwrap() error { return e.Err }

// Permanent marks the error as one that a restart does not fix.
func (*CorruptError) Permanent() {}

// StartAnew returns the instructions for replacing a member whose directory is lost.
func StartAnew(name string) string {
	return fmt.Sprintf("run distlock cluster remove %s, then start it with an empty directory and --join instead of --initial-cluster "+
		"(this requires a leader: if most members are permanently lost, first run distlock cluster recover on a surviving one)", name)
}

// Cause unwraps a path error, for messages that already include the path.
func Cause(err error) error {
	var path *os.PathError
	if errors.As(err, &path) {
		return path.Err
	}
	return err
}

// CannotWrite returns an error that names the unwritable file in a data directory. It names no
// file if the directory itself is unwritable.
func CannotWrite(dir string, err error) error {
	file := ""
	var path *os.PathError
	if errors.As(err, &path) {
		at := path.Path
		if _, err := os.Lstat(at); err != nil { // the file could not be created
			at = filepath.Dir(at)
		}
		if name, err := filepath.Rel(dir, at); err == nil && name != "." {
			file = name + " "
		}
	}
	return fmt.Errorf("%scannot be written: %w", file, Cause(err))
}

// Lock locks a data directory until the returned file is closed. Errors: ErrLocked, file system
// errors.
func Lock(dir string) (*LockedFile, error) {
	f, err := os.OpenFile(filepath.Join(dir, LockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, CannotWrite(dir, err)
	}
	Adopt(dir, f.Name())
	switch locked, err := flock.Try(f); {
	case err != nil:
		f.Close()
		return nil, fmt.Errorf("cannot be locked: %w", err)
	case !locked:
		f.Close()
		return nil, ErrLocked
	}
	return &LockedFile{f}, nil
}

// LockedFile is the lock file of a data directory.
type LockedFile struct{ *os.File }

// Close releases the lock.
func (l *LockedFile) Close() error { return flock.Release(l.File) }

// Supported reports whether this system can lock a data directory. Windows cannot. Tests change it.
var Supported = flock.Supported

// ErrUnsupported is the error for any use of a data directory unless Supported is true.
var ErrUnsupported = fmt.Errorf("data directories are not supported on %s", runtime.GOOS)

// InUse reports whether a server uses the directory.
func InUse(dir string) (bool, error) {
	if _, err := os.Stat(filepath.Join(dir, LockFile)); errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	f, err := Lock(dir)
	switch {
	case errors.Is(err, ErrLocked):
		return true, nil
	case errors.Is(err, errors.ErrUnsupported):
		return false, nil
	case err != nil:
		return false, err
	}
	return false, f.Close()
}

// WriteFile replaces a file atomically, even across a power failure.
func WriteFile(file string, text []byte) error {
	tmp := file + ".tmp"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	Adopt(filepath.Dir(file), tmp)
	_, err = f.Write(text)
	if err == nil {
		err = fsync.File(f)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, file); err != nil {
		return err
	}
	return userfile.SyncDir(filepath.Dir(file))
}
