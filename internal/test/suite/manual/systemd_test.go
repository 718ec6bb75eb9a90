//go:build full && linux && recipes

package manual

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// TestSystemdUnit runs the unit of docs/recipes.md under systemd, in a container. It needs root.
func TestSystemdUnit(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), filepath.Join("testdata", "systemd", "boot.sh"), repository, binaries).CombinedOutput()
	t.Logf("\n%s", out)
	if err != nil {
		t.Fatal(err)
	}
}
