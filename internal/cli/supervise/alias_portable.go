//go:build darwin || (linux && portable)

package supervise

import (
	"os"
	"path/filepath"
)

// alias is a temporary second name for this program's file. The kernel names a process after that file,
// whatever its arguments say, and `killall distlock` must not select the watchdog.
type alias struct{ dir string }

// create returns the alias's path, or "" after an error. It makes a hard link or a copy, because
// macOS names a process after the target of a symbolic link.
func (a *alias) create() string {
	a.remove()
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	if err == nil {
		a.dir, err = os.MkdirTemp("", "")
	}
	if err != nil {
		return ""
	}
	path := filepath.Join(a.dir, helperName)
	if os.Link(self, path) == nil {
		return path
	}
	program, err := os.ReadFile(self)
	if err != nil || os.WriteFile(path, program, 0o700) != nil {
		return ""
	}
	return path
}

func (a *alias) remove() {
	if a.dir != "" {
		_ = os.RemoveAll(a.dir) // a leftover in the temporary directory is harmless
		a.dir = ""
	}
}
