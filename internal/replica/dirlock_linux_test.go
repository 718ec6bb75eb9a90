package replica

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// TestTouchNeedsNoOwnership covers a volume that a pod with another user ID has filled.
func TestTouchNeedsNoOwnership(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can act as another user")
	}
	dir := t.TempDir()
	d, err := lockDirectory(Config{Dir: dir}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer d.lock.Close()
	past := time.Unix(1000, 0)
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755), os.Chtimes(d.lock.Name(), past, past)); err != nil {
		t.Fatal(err)
	}
	touched := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		_, _, errno := syscall.RawSyscall(syscall.SYS_SETFSUID, 12345, 0, 0)
		if errno != 0 {
			touched <- errno
			return
		}
		touched <- d.touch()
	}()
	err = <-touched
	if _, isUnreachable := errors.AsType[*os.PathError](err); isUnreachable && errors.Is(err, syscall.EACCES) {
		t.Skipf("other users cannot reach the temporary directory: %v", err)
	}
	if info, statErr := d.lock.Stat(); err != nil || statErr != nil || !info.ModTime().After(past) {
		t.Errorf("touch = %v, %v; want it to change the lock file's time", err, statErr)
	}
}
