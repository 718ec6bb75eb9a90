package filefence

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/distlock/distlock/internal/flock"
)

// remoteFileSystem is flock.Remote, except in tests.
var remoteFileSystem = flock.Remote

// Check reports problems with the guarded directory. Call it at startup. It checks write
// permissions, file locking, the file system type and mounts inside the directory, and
// returns one joined error per problem, each with its remedy. It does not move or change
// any files but its own.
func (g *Guard) Check(ctx context.Context) error {
	if err := results.Err(ctx); err != nil {
		return err
	}
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, fmt.Errorf("filefence: "+format, args...)) }

	root, err := os.Stat(g.root)
	if err != nil {
		return fmt.Errorf("filefence: %w", err)
	}
	own, err := os.Lstat(g.metaDir)
	if err != nil {
		return fmt.Errorf("filefence: %w; call New again to recreate the directory", err)
	}
	if !own.IsDir() {
		fault("%s is not a directory; stop all writers, remove it and call New again", g.metaDir)
	} else if a, b := flock.Device(root), flock.Device(own); a != b {
		fault("%s and %s are on different file systems, so files cannot be renamed between them; make the latter a plain directory", g.root, g.metaDir)
	}
	for _, dir := range []string{g.root, g.metaDir, g.draftDir} {
		f, err := os.CreateTemp(dir, ".check-*")
		if err != nil {
			fault("cannot write to %s: %w; run as a user with write access, or grant it to this user's group (chmod -R g+w)", dir, err)
			continue
		}
		if dir == g.metaDir {
			if err := checkLocking(f); err != nil {
				fault("file locks do not work in %s: %w; use a directory on a local disk", dir, err)
			}
		}
		f.Close()
		if err := os.Remove(f.Name()); err != nil {
			fault("cannot remove %s: %w; the guard must be able to remove its own files", f.Name(), err)
		}
	}
	if mounts := g.mounts(g.root); len(mounts) > 0 {
		fault("cannot replace a mount point or a directory that contains one: %s; mount %s as a single volume instead", strings.Join(mounts, ", "), g.root)
	}
	if root.Mode().Perm()&0o002 != 0 {
		fault("%s is world-writable, so any user can bypass the guard; run chmod o-w on it", g.root)
	}
	if root.Mode()&fs.ModeSticky != 0 {
		fault("%s has the sticky bit set, so users cannot replace each other's files; run chmod -t on it", g.root)
	}
	if missing := root.Mode().Perm() & 0o070 &^ own.Mode().Perm(); missing != 0 {
		fault("the group of %s has no access to %s; run chmod -R g+rwX on it", g.root, g.metaDir)
	}
	if a, b := flock.Group(root), flock.Group(own); root.Mode().Perm()&0o020 != 0 && a != b {
		fault("%s belongs to group %d but %s belongs to group %d; run chgrp -R and chmod g+s on the former", g.root, a, g.metaDir, b)
	}
	if name := remoteFileSystem(g.root); name != "" {
		fault("%s is on a %s file system, where locks and renames have weaker guarantees; use a local disk", g.root, name)
	}
	return errors.Join(faults...)
}

// checkLocking verifies that a lock on f excludes a second descriptor for the same file.
func checkLocking(f *os.File) error {
	ok, err := flock.Try(f)
	if err != nil {
		return err
	}
	if !ok {
		return errors.New("a newly created file is already locked")
	}
	second, err := os.Open(filepath.Clean(f.Name()))
	if err != nil {
		return err
	}
	defer second.Close()
	switch ok, err := flock.Try(second); {
	case err != nil:
		return err
	case ok:
		return errors.New("two descriptors hold the same lock at the same time")
	}
	return nil
}
