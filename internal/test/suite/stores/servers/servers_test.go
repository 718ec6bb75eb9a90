package servers

import (
	"errors"
	"strings"
	"syscall"
	"testing"
)

// TestMissingServerSaysWhatToInstall checks that the error for a missing server names its package.
func TestMissingServerSaysWhatToInstall(t *testing.T) {
	_, err := find("no-such-server", "some-package", "/nowhere/*/no-such-server")
	if err == nil || !strings.Contains(err.Error(), "apt-get install postgresql") || !strings.Contains(err.Error(), "some-package") {
		t.Error(err)
	}
}

// TestStopTerminatesServer checks that the server's process is gone after Stop.
func TestStopTerminatesServer(t *testing.T) {
	s, err := Redis(true)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(s.Pid(), 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("process %d is still running: %v", s.Pid(), err)
	}
}
