//go:build unix

package datadir

import (
	"os"
	"path/filepath"
	"syscall"
)

// Adopt changes the owner of files that root created in a data directory to the directory's
// owner, which is the user that the server runs as. It ignores errors, because the next start
// reports any file that the server cannot use.
func Adopt(dir, path string) {
	if os.Geteuid() != 0 {
		return
	}
	info, err := os.Stat(dir)
	if err != nil {
		return
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || owner.Uid == 0 {
		return
	}
	filepath.WalkDir(path, func(path string, _ os.DirEntry, _ error) error {
		os.Lchown(path, int(owner.Uid), int(owner.Gid))
		return nil
	})
}
