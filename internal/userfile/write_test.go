package userfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReplace(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "secret")
	if err := os.WriteFile(file, []byte("old"), 0o644); err != nil {
		t.Fatal(err)
	}
	replace := func(result error) error {
		return Replace(file, func(f *os.File) error {
			f.WriteString("new")
			return result
		})
	}
	full := errors.New("the disk is full")
	if err := replace(full); !errors.Is(err, full) {
		t.Errorf("Replace = %v, want the write's error", err)
	}
	if text, _ := os.ReadFile(file); string(text) != "old" {
		t.Errorf("content after a failed write = %q, want old", text)
	}
	if err := replace(nil); err != nil {
		t.Fatal(err)
	}
	if text, err := ReadSecret(file); string(text) != "new" {
		t.Errorf("ReadSecret = %q, %v; want new", text, err)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("directory = %v, want only the file", entries)
	}
}
