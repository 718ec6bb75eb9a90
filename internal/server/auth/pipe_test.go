//go:build unix

package auth

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jonboulle/clockwork"
	"go.uber.org/zap"
)

// TestAuditRejectsPipeWithoutReader checks that OpenAudit fails instead of blocking forever.
func TestAuditRejectsPipeWithoutReader(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	open := func() (*Audit, error) { return OpenAudit(path, clockwork.NewFakeClockAt(start), zap.NewNop()) }
	if _, err := open(); err == nil || err.Error() != "audit: the pipe "+path+" has no reader: start the reader first" {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	a, err := open()
	if err != nil {
		t.Fatal(err)
	}
	a.Record(Event{Principal: "p"})
	if line, err := bufio.NewReader(reader).ReadString('\n'); err != nil || !strings.Contains(line, `"principal":"p"`) {
		t.Errorf("%q, %v", line, err)
	}
	mustClose(t, a)
}
