package flock

import (
	"io/fs"
	"path/filepath"
)

// fileIDs holds a file's Unix owner, group and device IDs.
type fileIDs struct {
	uid, gid int
	device   uint64
	known    bool
}

// Owner returns the user ID of a file's owner. ok is false on systems without file owners.
func Owner(info fs.FileInfo) (uid int, ok bool) { return stat(info).uid, stat(info).known }

// Group returns a file's group ID, or 0 on systems without groups.
func Group(info fs.FileInfo) int { return stat(info).gid }

// Device returns the ID of the file system that contains a file, or 0 if it is unknown.
func Device(info fs.FileInfo) uint64 { return stat(info).device }

// Remote returns the type of the file system that contains path, if it is shared between machines
// or known for unreliable locking. It returns "" for local and unknown file systems.
func Remote(path string) string { return remote(path) }

// Mounts returns the mount points below dir. On systems without a mount table, it returns the
// directories that are on a different file system.
func Mounts(dir string) []string {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil
	}
	if all, ok := mounts(dir); ok {
		return all
	}
	return otherDevices(dir)
}

// otherDevices returns the directories below dir that are on a different file system than their
// parent.
func otherDevices(dir string) (below []string) {
	on := map[string]uint64{}
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil // an unreadable directory cannot be removed either
		}
		info, err := d.Info()
		if err != nil {
			return nil
		}
		on[path] = Device(info)
		if path != dir && on[path] != on[filepath.Dir(path)] {
			below = append(below, path)
			return fs.SkipDir
		}
		return nil
	})
	return below
}
