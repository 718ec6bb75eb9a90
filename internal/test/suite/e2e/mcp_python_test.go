//go:build full && mcp && linux

package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestMCPPythonSDK needs a python3 on the PATH that has the mcp package.
func TestMCPPythonSDK(t *testing.T) {
	srv := process.StartServer(t, "--in-memory")
	out, err := exec.CommandContext(t.Context(), "python3", "testdata/mcp_session.py", process.Binary, srv.Address, emptyRepository(t)).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "passed") {
		t.Fatalf("%v: %s", err, out)
	}
}
