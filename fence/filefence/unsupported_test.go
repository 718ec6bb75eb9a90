package filefence

import (
	"errors"
	"os"
	"testing"
)

// TestUnsupportedSystem checks what happens on Windows.
func TestUnsupportedSystem(t *testing.T) {
	if supported {
		supported = false
		defer func() { supported = true }()
	}
	dir := t.TempDir()
	if _, err := New(dir); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("New = %v, want ErrUnsupported", err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("files left behind = %v, %v; want none", left, err)
	}
}
