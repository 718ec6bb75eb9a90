//go:build unix

package flock

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"
)

// TestTry checks that one open file holds the lock exclusively until it is closed.
func TestTry(t *testing.T) {
	name := filepath.Join(t.TempDir(), "lock")
	open := func() *os.File {
		f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	first, second := open(), open()
	defer second.Close()
	if ok, err := Try(first); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if ok, err := Try(second); ok || err != nil {
		t.Fatal(ok, err)
	}
	first.Close()
	if ok, err := Try(second); !ok || err != nil {
		t.Fatal(ok, err)
	}
}

// TestReleaseIgnoresCopies uses a duplicate descriptor, as a child process has before it executes.
func TestReleaseIgnoresCopies(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		f, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		if ok, err := Try(f); !ok || err != nil {
			t.Fatalf("Try = %v, %v; want the lock", ok, err)
		}
		duplicate, err := syscall.Dup(int(f.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		defer syscall.Close(duplicate)
		if err := Release(f); err != nil {
			t.Fatal(err)
		}
	}
}

// TestInfo checks that a new file belongs to the current user and has the same file system and
// group as its directory.
func TestInfo(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "file")
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	file, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	parent, err := os.Stat(dir)
	if err != nil {
		t.Fatal(err)
	}
	if uid, ok := Owner(file); !ok || uid != os.Geteuid() {
		t.Errorf("owner %d, %t; want %d", uid, ok, os.Geteuid())
	}
	if Device(file) == 0 || Device(file) != Device(parent) {
		t.Errorf("devices %d and %d", Device(file), Device(parent))
	}
	if Group(file) != Group(parent) {
		t.Errorf("groups %d and %d", Group(file), Group(parent))
	}
}

// TestMounts checks that an ordinary directory has no mounts, according to both the system's mount
// table and the fallback.
func TestMounts(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "a", "b"), 0o700); err != nil {
		t.Fatal(err)
	}
	if mounts := append(Mounts(dir), otherDevices(dir)...); len(mounts) != 0 {
		t.Errorf("mounts %q", mounts)
	}
	if runtime.GOOS == "linux" && len(Mounts("/")) == 0 { // /proc at least
		t.Error("found no mounts below /")
	}
	if slices.Contains(Mounts("/dev"), "/dev/shm") && !slices.Contains(otherDevices("/dev"), "/dev/shm") {
		t.Errorf("/dev/shm is not among %q", otherDevices("/dev"))
	}
}
