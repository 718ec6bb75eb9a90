//go:build linux || darwin

package supervise

import (
	"os"
	"sync"
	"time"
)

// deadlineFile publishes the current deadline to the command. The file is world-readable, because
// the command may switch to another user. It lives in /dev/shm where possible.
type deadlineFile struct {
	mu      sync.Mutex
	path    string
	removed bool
}

// write replaces the file atomically, so that a reader never sees a partial deadline. It reports
// whether it succeeded.
func (d *deadlineFile) write(left time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.removed {
		return false
	}
	file, err := os.CreateTemp("/dev/shm", "distlock-deadline-*")
	if err != nil {
		file, err = os.CreateTemp("", "distlock-deadline-*")
	}
	if err != nil {
		return false
	}
	_, err = file.WriteString(time.Now().Add(left).Format(time.RFC3339Nano) + "\n")
	if err == nil {
		err = file.Chmod(0o444)
	}
	file.Close()
	if err == nil && d.path != "" {
		err = os.Rename(file.Name(), d.path)
	}
	if err != nil {
		os.Remove(file.Name())
		return false
	}
	if d.path == "" {
		d.path = file.Name()
	}
	return true
}

func (d *deadlineFile) remove() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.removed = true
	if d.path != "" {
		os.Remove(d.path)
	}
}
