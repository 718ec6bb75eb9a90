//go:build full && linux

package run

import (
	"bytes"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// TestRunReloadWithoutCommand checks which runs outlast the signals of a reload while they have no command.
// SIGTERM comes last and has the highest number, so it ends only a run that has ignored the others.
func TestRunReloadWithoutCommand(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		script string
		want   syscall.Signal
	}{
		"service":       {`exec "$0" run web --signal-command-only -- true`, syscall.SIGTERM},
		"under systemd": {`SYSTEMD_EXEC_PID=$$ exec "$0" run web -- true`, syscall.SIGTERM},
		"stop signal":   {`exec "$0" run web --signal-command-only --recall-signal USR2 -- true`, syscall.SIGUSR2},
		"job":           {`SYSTEMD_EXEC_PID=1 exec "$0" run web -- true`, syscall.SIGHUP},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := process.StartServer(t, "--in-memory")
			s.Must("lock", "acquire", "web", "--ttl", "1h")
			var stderr bytes.Buffer
			cmd := exec.CommandContext(t.Context(), "sh", "-c", x.script, process.Binary)
			cmd.Env, cmd.Stderr, cmd.SysProcAttr = s.UntimedCommand().Env, &stderr, &syscall.SysProcAttr{Setsid: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			s.AwaitWaiter("web")
			for _, sig := range []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTERM} {
				if err := cmd.Process.Signal(sig); err != nil {
					t.Fatal(err)
				}
				if sig == x.want {
					break
				}
			}
			if code := process.ExitCode(cmd.Wait()); code != 128+int(x.want) {
				t.Errorf("exit code = %d, want %d", code, 128+int(x.want))
			}
			if want := x.want == syscall.SIGHUP; strings.Contains(stderr.String(), `SIGHUP ended the wait for "web"`) != want {
				t.Errorf("output = %q, want an explanation: %t", &stderr, want)
			}
		})
	}
}

// TestTerminalHangupEndsStandby checks that a standby does not outlive its user's session, even with its output redirected.
func TestTerminalHangupEndsStandby(t *testing.T) {
	s, x := terminalTest(t)
	s.Must("lock", "acquire", "web", "--ttl", "1h")
	x.command("distlock run web --signal-command-only -- true &>/dev/null &")
	s.AwaitWaiter("web")
	x.command("kill -HUP $$")
	process.WaitFor(t, t.Context(), func() bool { return !strings.Contains(s.Must("lock", "get", "web"), "waits") })
}
