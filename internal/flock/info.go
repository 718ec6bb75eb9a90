package flock

import (
	"io/fs"
	"path/filepath"
)

// fileIDs are the numbers that Unix systems keep for a file.
type fileIDs struct {
	uid, gid int
	device   uint64
	known    bool
}

// Owner returns the user id of a file's owner; false where files have none.
func Owner(info fs.FileInfo) (uid int, ok bool) { return stat(info).uid, stat(info).known }

// Group returns the id of a file's group, 0 where files have none.
func Group(info fs.FileInfo) int { return stat(info).gid }

// Device returns the number of the file system that a file is on, 0 where it is
// not known.
func Device(info fs.FileInfo) uint64 { return stat(info).device }

// Remote returns the kind of the file system that path is on, if other machines
// share it or it is known to lock badly; "" for local ones, and where it is not
// known.
func Remote(path string) string { return remote(path) }

// Mounts returns the paths below dir that are mounts of their own. Where the
// system has no list of them, they are the directories on other file systems.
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

// otherDevices returns the directories below dir that are on another file system
// than their parent.
func otherDevices(dir string) (below []string) {
	on := map[string]uint64{}
	filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return nil // what cannot be read cannot be removed either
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
