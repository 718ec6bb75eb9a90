//go:build linux

package supervise

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"
)

// TestRunWithLeftovers checks what ends the wait for the descendants of a command that has exited. A test
// that lingers for an hour times out if nothing else does.
func TestRunWithLeftovers(t *testing.T) {
	// The subshell runs its argument once the watchdog has reaped the command.
	afterExit := func(script string) string {
		return `(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; ` + script + `) & exit 3`
	}
	const ttl, named = time.Hour, `^[0-9]+ \((sh|sleep)\)$`
	stays := afterExit(`echo >"$0"; exec sleep 1000`)
	for name, x := range map[string]struct {
		script    string
		linger    time.Duration
		then      func(*Process) // runs once a leftover has written to the FIFO $0
		leftovers string
		killed    bool
	}{
		"none":               {"exit 3", time.Hour, nil, "^$", false},
		"they finish":        {afterExit(`echo >"$0"`), time.Hour, func(*Process) {}, "^$", false},
		"they take too long": {"sleep 1000 & exit 3", time.Millisecond, nil, named, false},
		"there are many":     {"for i in $(seq 12); do sleep 1000 & done; exit 3", 0, nil, `^([^,]+, ){10}and 2 more$`, false},
		"the lock is lost":   {stays, time.Hour, func(p *Process) { p.send("kill %d\n", 0) }, "^$", true},
		"they get a signal":  {stays, time.Hour, func(p *Process) { p.Signal(syscall.SIGKILL) }, "^$", false},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := New()
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			fifo := filepath.Join(t.TempDir(), "fifo")
			if err := syscall.Mkfifo(fifo, 0o600); err != nil {
				t.Fatal(err)
			}
			p, err := s.Start(Command{Path: "/bin/sh", Args: []string{"sh", "-c", x.script, fifo}, Env: os.Environ(),
				TTL: ttl, Left: func() time.Duration { return ttl }, Linger: x.linger})
			if err != nil {
				t.Fatal(err)
			}
			if x.then != nil {
				os.ReadFile(fifo)
				x.then(p)
			}
			got, err := p.Wait()
			if err != nil || got.Code != 3 || got.Killed != x.killed || !regexp.MustCompile(x.leftovers).MatchString(got.Leftovers) {
				t.Errorf("result = %+v (%v), want code 3, killed %t and leftovers %s", got, err, x.killed, x.leftovers)
			}
		})
	}
}
