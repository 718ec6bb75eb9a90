//go:build full && linux

package e2e

import (
	"bufio"
	"os"
	"strings"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestCallerWithoutReadPermission checks that a caller who may not read locks is told that the
// holder is hidden, and can still do everything that the policy allows.
func TestCallerWithoutReadPermission(t *testing.T) {
	t.Parallel()
	policy := t.TempDir() + "/policy.yaml"
	if err := os.WriteFile(policy, []byte(`
roles: {blind: {rules: [{prefix: "", allow: [acquire, force]}]}}
bindings: [{role: blind, principals: ["*"]}]
`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := process.StartServer(t, "--in-memory", "--policy", policy)
	for _, row := range []struct {
		args string
		code int
		want string
	}{
		{"lock acquire orders/9 orders/10 --owner secret --ttl 1h", 0, "acquired orders/9"},
		{"lock acquire orders/9", 75, `lock "orders/9" not acquired: held by a client that you may not see`},
		{"lock acquire orders/9 -w 0.3", 75, `lock "orders/9" is held by a client that you may not see`},
		{"run orders/9 -w 0.3 -- true", 75, `lock "orders/9" is held by a client that you may not see`},
		{"lease get 98765", 1, "lease 98765 not found"},
		{"lock release orders/9 --force", 0, "released orders/9"},
		{"lock acquire orders/9 --owner secret --ttl 1h", 0, "acquired orders/9"},
	} {
		out, code := s.Try(strings.Fields(row.args)...)
		if code != row.code || !strings.Contains(out, row.want) || strings.Contains(out, "secret") {
			t.Errorf("%s: exit code %d: %s", row.args, code, out)
		}
	}

	// run prints what it is waiting for only after a delay, so let it wait indefinitely.
	run := s.UntimedCommand("run", "orders/9", "--", "true")
	stderr, err := run.StderrPipe()
	if err == nil {
		err = run.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer run.Wait()
	defer run.Process.Kill()
	lines := bufio.NewScanner(stderr)
	for lines.Scan() && process.SlowServer.MatchString(lines.Text()+"\n") {
	}
	if got := lines.Text(); got != `distlock: waiting for "orders/9"; you are not authorized to see the holder` {
		t.Errorf("a waiting run printed: %s", got)
	}
}
