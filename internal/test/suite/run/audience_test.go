//go:build full && linux

package run

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock/internal/test/kit/process"
)

// family is a command that handles the signal $0, with one child that handles it too and one that does not.
// The handlers print their names. Once the file $1 exists, the command ends, and prints what has killed the second child.
const family = `exec 2>/dev/null
sleep 1000 & plain=$!
until [ "$(cat /proc/$plain/comm)" = sleep ]; do sleep 0.02; done
trap 'echo command' $0
sh -c 'trap "echo handler" $0; echo up; until [ -e "$1" ]; do sleep 0.02; done' $0 "$1" & handler=$!
until [ -e "$1" ]; do sleep 0.02; done
wait $handler; kill -9 $plain; wait $plain; echo "plain: $(kill -l $?)"`

// TestRunSignalAudience checks which of a command's processes get a signal.
func TestRunSignalAudience(t *testing.T) {
	t.Parallel()
	const only = "--signal-command-only"
	spared, alone := []string{"command", "handler", "plain: KILL"}, []string{"command", "plain: KILL"}
	all := []string{"command", "handler", "plain: TERM"}
	recall := func(s *process.Server) { s.Must("lock", "recall", "job", "--within", "1h") }
	for name, x := range map[string]struct {
		sig   syscall.Signal
		flags []string
		cause func(*process.Server) // nil to signal the run
		want  []string              // sorted
	}{
		"HUP":                     {syscall.SIGHUP, nil, nil, spared},
		"USR1":                    {syscall.SIGUSR1, nil, nil, spared},
		"USR2 on recall":          {syscall.SIGUSR2, []string{"--recall-signal", "USR2"}, recall, spared},
		"HUP, nested":             {syscall.SIGHUP, []string{"--", process.Binary, "run", "inner"}, nil, spared},
		"HUP, nested, inner only": {syscall.SIGHUP, []string{"--", process.Binary, "run", "inner", only}, nil, alone},
		"TERM":                    {syscall.SIGTERM, nil, nil, all},
		"TERM, only":              {syscall.SIGTERM, []string{only}, nil, alone},
		"HUP, only":               {syscall.SIGHUP, []string{only}, nil, alone},
		"recall, only":            {syscall.SIGTERM, []string{only}, recall, alone},
		"no renewals, only":       {syscall.SIGTERM, []string{only, "--ttl", "30s"}, (*process.Server).Kill, alone},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, end := process.StartServer(t, "--in-memory"), t.TempDir()+"/end"
			cmd := s.UntimedCommand(slices.Concat([]string{"run", "job", "--ttl", "1h"}, x.flags, []string{"--", "sh", "-c", family, fmt.Sprint(int(x.sig)), end})...)
			lines := startWithLines(t, cmd)
			lines.Scan()
			if x.cause != nil {
				x.cause(s)
			} else if err := cmd.Process.Signal(x.sig); err != nil {
				t.Fatal(err)
			}
			var got []string
			for lines.Scan() {
				if got = append(got, lines.Text()); len(got) == len(x.want)-1 {
					if err := os.WriteFile(end, nil, 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}
			_ = cmd.Wait() // without renewals, it exits with 76
			if slices.Sort(got); !slices.Equal(got, x.want) {
				t.Errorf("the processes printed %q, want %q", got, x.want)
			}
		})
	}
}

// TestRunSignalWithoutHandler checks that SIGHUP still ends the whole job if the command does not handle it.
func TestRunSignalWithoutHandler(t *testing.T) {
	t.Parallel()
	s := process.StartServer(t, "--in-memory")
	for _, outer := range [][]string{nil, {"run", "outer", "--", process.Binary}} {
		n := uniqueSleepSeconds()
		cmd := s.UntimedCommand(append(outer, "run", "job", "--", "sh", "-c", fmt.Sprintf("sleep %d; exit 1", n))...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		process.WaitFor(t, t.Context(), func() bool { return countSleepers(n) == 1 })
		if err := cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		if code := process.ExitCode(cmd.Wait()); code != 129 || strings.Contains(stderr.String(), "left running") {
			t.Errorf("under %q: exit code %d and output %q, want 129 and no leftovers", outer, code, &stderr)
		}
	}
}
