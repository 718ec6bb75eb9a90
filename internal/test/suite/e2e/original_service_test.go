//go:build full && linux

package e2e

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/test/kit/process"
	original "github.com/distlock/distlock/proto/distlock"
)

// TestOriginalService checks that expiry times, messages, keys and list order match the original
// Python tool, including after a restart.
func TestOriginalService(t *testing.T) {
	t.Parallel()
	srv := process.StartServer(t, "--data-dir", t.TempDir(), "--min-ttl", "2s", "--max-ttl", "1h")
	ctx := t.Context()
	c := original.NewDistlockClient(srv.Dial())
	keys := []string{"zebra", "ant", "m", "b"}
	for _, key := range keys {
		if _, err := c.CreateLock(ctx, &original.Lock{Key: key}); err != nil {
			t.Fatal(err)
		}
	}
	acquire := func(key string, seconds int64) *original.Lock {
		t.Helper()
		k, err := c.AcquireLock(ctx, &original.AcquireLockRequest{Key: key, ExpiresInSeconds: seconds})
		if err != nil {
			t.Fatalf("%s for %d s: %v", key, seconds, err)
		}
		return k
	}
	left := func(k *original.Lock) time.Duration { return time.Until(k.GetExpiresAt().AsTime()) }

	// Durations outside this server's TTL limits are accepted.
	week, century := 7*24*time.Hour, 100*365*24*time.Hour
	if k := acquire("ant", 7*24*3600); !k.GetAcquired() || left(k) < week-time.Minute || left(k) > week {
		t.Errorf("for a week: %v, %v left", k, left(k))
	}
	if k := acquire("m", int64(century/time.Second)); !k.GetAcquired() || left(k) < century-time.Minute {
		t.Errorf("for a century: %v, %v left", k, left(k))
	}
	if k := acquire("b", 1); !k.GetAcquired() {
		t.Errorf("for a second: %v", k)
	}
	_, err := c.AcquireLock(ctx, &original.AcquireLockRequest{Key: "zebra", ExpiresInSeconds: int64(century/time.Second) + 1})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "expires_in_seconds: must be between ") {
		t.Errorf("for more than a century: %v", err)
	}
	// A negative duration is granted, already expired.
	for clock := int64(1); clock <= 2; clock++ {
		if k := acquire("zebra", -5); !k.GetAcquired() || k.GetClock() != clock || left(k) > -4*time.Second {
			t.Errorf("for -5 s: %v, %v left", k, left(k))
		}
		// The server holds the lock for the shortest possible TTL.
		if k, err := c.GetLock(ctx, &original.Lock{Key: "zebra"}); err != nil || k.GetAcquired() || left(k) > time.Millisecond {
			t.Errorf("after -5 s: %v, %v left (%v)", k, left(k), err)
		}
	}
	// A client that held the lock before CreateLock keeps it, whatever clock a release passes.
	srv.Must("lock", "acquire", "ours", "--ttl", "1h")
	if _, err := c.CreateLock(ctx, &original.Lock{Key: "ours"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.ReleaseLock(ctx, &original.Lock{Key: "ours"}); err != nil {
		t.Fatal(err)
	}
	if k := acquire("ours", 5); k.GetAcquired() {
		t.Errorf("a release with clock 0 broke another client's hold: %v", k)
	}
	if _, err := c.DeleteLock(ctx, &original.Lock{Key: "ours"}); err != nil {
		t.Fatal(err)
	}

	_, err = c.ReleaseLock(ctx, &original.Lock{Key: "ant", Clock: 0})
	if want := "Could not release lock: Tried to release lock at clock 1, but given clock 0. Perhaps client is out of sync?"; status.Convert(err).Message() != want {
		t.Errorf("a release with a wrong clock: %v", err)
	}
	for key, want := range map[string]string{"": "key: must not be empty", strings.Repeat("k", 2000): "key: must be at most 512 bytes, got 2000"} {
		for name, call := range map[string]func() error{
			"create":  func() error { _, err := c.CreateLock(ctx, &original.Lock{Key: key}); return err },
			"acquire": func() error { _, err := c.AcquireLock(ctx, &original.AcquireLockRequest{Key: key}); return err },
			"release": func() error { _, err := c.ReleaseLock(ctx, &original.Lock{Key: key}); return err },
			"get":     func() error { _, err := c.GetLock(ctx, &original.Lock{Key: key}); return err },
			"delete":  func() error { _, err := c.DeleteLock(ctx, &original.Lock{Key: key}); return err },
		} {
			if err := call(); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
				t.Errorf("%s of a key of %d bytes: %v", name, len(key), err)
			}
		}
	}

	list := func(want ...string) {
		t.Helper()
		all, err := c.ListLocks(ctx, &original.EmptyRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, k := range all.GetLocks() {
			got = append(got, k.GetKey())
		}
		if strings.Join(got, " ") != strings.Join(want, " ") {
			t.Errorf("the list is %v, want %v", got, want)
		}
	}
	list(keys...)
	// A lock that is deleted and recreated is listed last.
	if _, err := c.DeleteLock(ctx, &original.Lock{Key: "ant"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.CreateLock(ctx, &original.Lock{Key: "ant"}); err != nil {
		t.Fatal(err)
	}
	list("zebra", "m", "b", "ant")
	srv.Stop(syscall.SIGTERM)
	srv.Start()
	c = original.NewDistlockClient(srv.Dial())
	list("zebra", "m", "b", "ant")
	if k := acquire("m", 5); k.GetAcquired() {
		t.Errorf("a hold for a century is gone after a restart: %v", k)
	}
}

// TestOriginalTwoServers checks that two servers can share a working directory when started with
// only the original Python tool's flags.
func TestOriginalTwoServers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	start := func(args ...string) *process.Server {
		s := &process.Server{T: t, Dir: dir, Address: process.FreeAddress(t), Args: args}
		return s.Started()
	}
	first, second := start(), start("--run-async")
	for name, s := range map[string]*process.Server{"first": first, "second": second} {
		s.Must("lock", "acquire", name, "--ttl", "1h")
	}
	first.Kill()
	second.Kill()
	// Restart them in reverse order. Each must find its own data.
	second.Start()
	first.Start()
	for name, s := range map[string]*process.Server{"first": first, "second": second} {
		if out := s.Must("lock", "ls"); strings.Count(out, "\n") != 2 || !strings.Contains(out, name) {
			t.Errorf("locks on the %s server after the restart:\n%s", name, out)
		}
	}
}
