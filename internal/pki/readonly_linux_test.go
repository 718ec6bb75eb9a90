package pki

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// withoutCapabilities runs do without root's ability to bypass file permissions.
func withoutCapabilities(t *testing.T, do func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { // the locked thread exits with the goroutine
		defer close(done)
		runtime.LockOSThread()
		head := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
		var none [2]unix.CapUserData
		if err := unix.Capset(&head, &none[0]); err != nil {
			t.Error(err)
			return
		}
		do()
	}()
	<-done
}

// TestReadOnly checks that commands report a permission error in a read-only directory.
func TestReadOnly(t *testing.T) {
	dir := t.TempDir()
	populate(t, dir)
	if err := os.Chmod(dir, 0o500); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(dir, 0o700)
	withoutCapabilities(t, func() {
		a := open(t, dir, renewed(at(start)))
		if _, err := a.Server(nil); !errors.Is(err, os.ErrPermission) {
			t.Error(err)
		}
		if _, err := Rotate(dir, at(start)); !errors.Is(err, os.ErrPermission) {
			t.Error(err)
		}
		if _, err := Init(filepath.Join(dir, "new"), at(start)); !errors.Is(err, os.ErrPermission) {
			t.Error(err)
		}
	})
	checkConsistent(t, dir)
}
