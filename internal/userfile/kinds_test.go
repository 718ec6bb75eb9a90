//go:build unix

package userfile

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestOnlyRegularFiles checks that only regular files are read, including through symbolic links,
// which is how Kubernetes mounts them.
func TestOnlyRegularFiles(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	if err := os.WriteFile(in("file"), []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(in("pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"link": "data", "data": "file", "zero": "/dev/zero", "to pipe": "pipe"} {
		if err := os.Symlink(to, in(link)); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"file": "", "link": "", "pipe": "is a pipe or device", "to pipe": "is a pipe or device", "zero": "is a pipe or device", ".": "is a directory",
	} {
		for _, read := range []func(string) ([]byte, error){Read, ReadSecret} {
			text, err := read(in(name))
			if want == "" && (err != nil || string(text) != "text") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
				t.Errorf("%s: %q, %v", name, text, err)
			}
		}
	}
}
