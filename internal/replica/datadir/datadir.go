// Package datadir names, locks and writes the files of a server's data directory.
//
// A server calls Lock, then FinishReplacing and Tighten, and writes small files with WriteFile. A
// restore calls Lock, then Replace, which swaps in another history by a series of renames. The lock
// is advisory: it does not keep other programs from changing the files.
package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/distlock/distlock/internal/flock"
)

// The names in a data directory. Whatever else is there is not the server's.
const (
	IdentityFile = "identity.json"
	StartsFile   = "peers.json"  // the starts of other members
	MetaFile     = "wal-meta.db" // raft-wal's list of segments, and raft's term and vote
	SnapshotsDir = "snapshots"
	Unfinished   = ".tmp" // ends the name of a file that is being written
	LockFile     = "lock" // which a server has open, and locked

	// PortFile says which server took the directory, where none was told of it. It is not
	// data of a server.
	PortFile = "port"
)

// ErrLocked says that another server uses the data directory.
var ErrLocked = errors.New("another distlock server uses it")

// CorruptError says that a file in the data directory is damaged: going on
// would be unsafe, because acknowledged changes may be missing.
type CorruptError struct {
	File string
	Err  error
	// Member is the node's name, if it has a peer address: others may have everything.
	Member string
}

func (e *CorruptError) Error() string {
	why, replace := e.Err, ""
	if errors.Is(why, os.ErrNotExist) {
		why = errors.New("it is missing")
	}
	if e.Member != "" {
		replace = "replace this member: " + StartAnew(e.Member) + "; or, if it was alone, "
	}
	return fmt.Sprintf("%s is damaged (%v): refusing to start, because acknowledged locks may be missing; "+
		"%srestore the data directory from a copy, or move it away to start empty", e.File, why, replace)
}

// Unwrap returns the error in the file.
func (e *CorruptError) Unwrap() error { return e.Err }

// Permanent marks the error as one that a restart does not change.
func (*CorruptError) Permanent() {}

// StartAnew is what to type for a member whose directory is lost.
func StartAnew(name string) string {
	return fmt.Sprintf("distlock cluster remove %s, then start it with an empty directory and --join "+
		"(that needs a leader: if most members are lost for good, first distlock cluster recover on one that is left)", name)
}

// Cause leaves out the path that a path error repeats.
func Cause(err error) error {
	var path *os.PathError
	if errors.As(err, &path) {
		return path.Err
	}
	return err
}

// CannotWrite says which file of a data directory cannot be written, or that none can be
// made in it.
func CannotWrite(dir string, err error) error {
	file := ""
	var path *os.PathError
	if errors.As(err, &path) {
		at := path.Path
		if _, err := os.Lstat(at); err != nil { // it could not be made
			at = filepath.Dir(at)
		}
		if name, err := filepath.Rel(dir, at); err == nil && name != "." {
			file = name + " "
		}
	}
	return fmt.Errorf("%scannot be written: %w", file, Cause(err))
}

// Lock locks a data directory until the returned file is closed. Errors: ErrLocked, the file system's.
func Lock(dir string) (*os.File, error) {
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
	return f, nil
}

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

// WriteFile writes a file completely or not at all, even across a power cut.
func WriteFile(file string, text []byte) error {
	tmp := file + ".tmp"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	Adopt(filepath.Dir(file), tmp)
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, file); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(file))
}
