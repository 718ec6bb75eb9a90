package replica

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/server/replica/datadir"
)

// TestSystemWithoutDataDirectories checks what happens on Windows.
func TestSystemWithoutDataDirectories(t *testing.T) {
	datadir.Supported = false
	defer func() { datadir.Supported = true }()
	dir := filepath.Join(t.TempDir(), "data")
	if err := Check(dir, ""); !errors.Is(err, datadir.ErrUnsupported) || !strings.Contains(err.Error(), "--in-memory") {
		t.Errorf("Check = %v, want advice to use --in-memory", err)
	}
	if _, err := Restore(RestoreConfig{Dir: dir}); !errors.Is(err, datadir.ErrUnsupported) {
		t.Errorf("Restore = %v, want ErrUnsupported", err)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("the data directory was left behind")
	}
}
