//go:build full && linux && !portable

package run

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestRunCannotKill checks that distlock names a daemon that it is not permitted to kill, and
// lets the lock expire instead of releasing it.
func TestRunCannotKill(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	cmd, dir := runWithRootProcess(t, s, "exit 5", "--ttl", "1h")
	cmd.Env = append(cmd.Env, daemonEnv+"=1")
	out, err := cmd.CombinedOutput()
	pid := process.ReadPID(t, dir+"/ready")
	defer syscall.Kill(pid, syscall.SIGKILL)
	if code := process.ExitCode(err); code != 76 {
		t.Errorf("exit code %d, want 76", code)
	}
	survivor := fmt.Sprintf("process %d (root) owned by root", pid)
	if want := "distlock: not permitted to kill " + survivor + `: lock "job" is still held and will expire in `; !strings.Contains(string(out), want) {
		t.Errorf("got %q, want %q", out, want)
	}
	if out, code := s.Try("run", "job", "-n", "--", "true"); code != 75 {
		t.Errorf("the next run: exit code %d: %s", code, out)
	}
}
