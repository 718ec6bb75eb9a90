//go:build linux

// Package smoke is the quick tier's one story with the real binary. The suites e2e, faults and run
// have the details, behind the build tag full.
package smoke

import (
	"errors"
	"fmt"
	"testing"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/internal/test/kit/porttest"
	"github.com/distlock/distlock/internal/test/kit/process"
)

func TestMain(m *testing.M) {
	process.Main(m, process.Suite{Ports: porttest.Smoke})
}

// TestLockAndTokensSurviveKill checks that a lock stays held across kill -9, that the next holder
// gets a higher token, and that a guard then rejects the first holder's write.
func TestLockAndTokensSurviveKill(t *testing.T) {
	const ttl = "1h"
	srv := process.StartServer(t, "--data-dir", t.TempDir())
	srv.Must("lock", "acquire", "report", "--ttl", ttl)
	stale := onlyHolder(t, srv.Client())

	srv.Kill()
	srv.Start()
	if got := onlyHolder(t, srv.Client()); got != stale {
		t.Fatalf("token after the restart = %d, want %d", got, stale)
	}
	if out, code := srv.Try("run", "--nonblock", "report", "--", "true"); code != 75 {
		t.Fatalf("run on a held lock exited with %d, want 75: %s", code, out)
	}
	srv.Must("lock", "release", "report", "--token", stale.String())

	out := srv.Must("run", "--ttl", ttl, "report", "--", "sh", "-c", "echo $DISTLOCK_TOKEN $DISTLOCK_FLOOR")
	var next fence.Pass
	if _, err := fmt.Sscan(out, &next.Token, &next.Floor); err != nil || next.Token <= stale {
		t.Fatalf("the command printed %q, want a token above %d and its floor", out, stale)
	}
	if _, err := srv.Client().TryAcquire(t.Context(), "report"); err != nil {
		t.Errorf("TryAcquire after the command = %v, want a grant", err)
	}

	var guard fence.Memory
	write := func() error { return nil }
	if err := guard.Write(t.Context(), "report", next, write); err != nil {
		t.Fatalf("the new holder's write = %v, want success", err)
	}
	if err := guard.Write(t.Context(), "report", fence.Pass{Token: stale, Floor: stale}, write); !errors.As(err, new(*fence.StaleError)) {
		t.Errorf("the first holder's write = %v, want a StaleError", err)
	}
}

// onlyHolder returns the token of the lock's holder.
func onlyHolder(t *testing.T, c *client.Client) fence.Token {
	t.Helper()
	lock, err := c.Get(t.Context(), "report")
	if err != nil || len(lock.Holders) != 1 {
		t.Fatalf("Get = %+v, %v; want one holder", lock, err)
	}
	return lock.Holders[0].Token
}
