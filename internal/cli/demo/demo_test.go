package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/tune"
)

func TestMain(m *testing.M) {
	tune.SkipSyncs()
	goleak.VerifyTestMain(m)
}

// lineFunc is a writer that calls a function with each write.
type lineFunc func(text string)

func (f lineFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

// newConfig also checks that the demo leaves its temporary directory empty.
func newConfig(t *testing.T, out lineFunc) Config {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Cleanup(func() {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("files left behind = %v, %v; want none", left, err)
		}
	})
	return Config{Out: out, Command: "distlock", Listen: memnet.Listen, Dial: memnet.DialContext}
}

// TestStory compares the output with the README's picture, which shows a real run.
func TestStory(t *testing.T) {
	var out string
	cfg := newConfig(t, func(text string) { out += text })
	cfg.Once = true
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if err := Run(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took >= 10*time.Second {
			t.Errorf("the story took %v, want less than 10s", took)
		}
	})
	picture, err := os.ReadFile("../../../docs/demo.svg")
	if err != nil {
		t.Fatal(err)
	}
	_, shown, _ := strings.Cut(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(string(picture), ""), "$ distlock demo\n")
	varying := regexp.MustCompile(`([\d.]+m?s|n\d|\d+ writes)\b`)
	mask := func(text string) string { return fmt.Sprint(strings.Fields(varying.ReplaceAllString(text, "_"))) }
	if mask(out) != mask(shown) {
		t.Errorf("the demo printed\n%s\nbut docs/demo.svg shows\n%s", out, shown)
	}
	if m := regexp.MustCompile(`(?s)(n\d) crashes.*(n\d) takes over`).FindStringSubmatch(out); m == nil || m[1] == m[2] {
		t.Errorf("no other member took over:\n%s", out)
	}
}

// TestStoryFailsIfGuardAcceptsStaleWrite deletes the guard's floor just before the stale write.
func TestStoryFailsIfGuardAcceptsStaleWrite(t *testing.T) {
	cfg := newConfig(t, func(text string) {
		if strings.Contains(text, "gets the lock with token 2") {
			dirs, _ := os.ReadDir(os.TempDir())
			os.Remove(fmt.Sprintf("%s/%s/.fence/%s.token", os.TempDir(), dirs[0].Name(), storyFile))
		}
	})
	synctest.Test(t, func(t *testing.T) {
		if err := Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "accepted worker A's stale write") {
			t.Errorf("Run = %v, want an error about the stale write", err)
		}
	})
}

func TestInterruptDuringStory(t *testing.T) {
	for _, step := range []string{"is the leader", "stalls", "crashes", "crash too", "members restart"} {
		var cancel context.CancelFunc
		cfg := newConfig(t, func(text string) {
			if strings.Contains(text, step) {
				cancel()
			}
		})
		synctest.Test(t, func(t *testing.T) {
			var ctx context.Context
			ctx, cancel = context.WithCancel(t.Context())
			if err := Run(ctx, cfg); !errors.Is(err, context.Canceled) {
				t.Errorf("Run interrupted at %q = %v, want context.Canceled", step, err)
			}
		})
	}
}

func TestPortsAreClosedIfStartFails(t *testing.T) {
	cfg := newConfig(t, func(string) {})
	var opened []string
	cfg.Listen = func(network, address string) (net.Listener, error) {
		if len(opened) == 4 {
			return nil, syscall.EMFILE
		}
		l, err := memnet.Listen(network, address)
		opened = append(opened, l.Addr().String())
		return l, err
	}
	if err := Run(t.Context(), cfg); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("Run = %v, want EMFILE", err)
	}
	for _, address := range opened {
		if _, err := memnet.Dial(t.Context(), address); err == nil {
			t.Errorf("%s is still open", address)
		}
	}
}

func TestImageWithoutTemporaryDirectory(t *testing.T) {
	var cancel context.CancelFunc
	var advice string
	cfg := newConfig(t, func(text string) {
		if strings.Contains(text, "Ctrl-C") {
			advice = text
			cancel()
		}
	})
	cfg.ImageVolume = os.TempDir()
	t.Setenv("TMPDIR", cfg.ImageVolume+"/missing")
	synctest.Test(t, func(t *testing.T) {
		var ctx context.Context
		ctx, cancel = context.WithCancel(t.Context())
		if err := Run(ctx, cfg); err != nil {
			t.Fatal(err)
		}
	})
	if !strings.Contains(advice, "docker exec -e DISTLOCK_ENDPOINTS=127.0.0.1:") || strings.Contains(advice, "%!") {
		t.Errorf("advice = %q, want commands for docker exec", advice)
	}
}

func TestWorkload(t *testing.T) {
	var endpoints chan string
	cfg := newConfig(t, func(text string) {
		if m := regexp.MustCompile(`DISTLOCK_ENDPOINTS=(.*)`).FindStringSubmatch(text); m != nil {
			endpoints <- m[1]
		}
	})
	synctest.Test(t, func(t *testing.T) {
		endpoints = make(chan string)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- Run(ctx, cfg) }()
		c, err := client.New(strings.Split(<-endpoints, ","), client.WithDialOptions(grpc.WithContextDialer(memnet.Dial)))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		time.Sleep(500 * time.Millisecond)

		for name, want := range map[string][2]int{
			queueLock: {1, 3}, "gpus": {3, 2}, "scheduler": {1, 2},
			"payments/ledger": {1, 1}, "payments/settlement": {1, 1}, "payments/payouts": {1, 0},
		} {
			info, err := c.Get(ctx, name)
			if got := [2]int{len(info.Holders), len(info.Waiters)}; err != nil || got != want {
				t.Errorf("holds and waiters of %s = %v, %v; want %v", name, got, err, want)
			}
		}
		time.Sleep(2 * time.Second) // the sellers may be ahead in the queue
		if info, err := c.Get(ctx, "inventory/sku-2"); err != nil || len(info.Holders) != 1 || info.Holders[0].Owner != "restock-1" {
			t.Errorf("inventory/sku-2 = %+v, %v; want it held by restock-1", info, err)
		}
		if _, err := c.Acquire(ctx, queueLock, client.Wait(15*time.Second)); err != nil {
			t.Errorf("the user's turn in the queue did not come: %v", err)
		}
		time.Sleep(15 * time.Second) // the workers settle
		if info, err := c.Get(ctx, "outbox/items/asia"); err != nil || len(info.Holders) != 1 {
			t.Errorf("outbox/items/asia = %+v, %v; want it held by a worker", info, err)
		}
		status, err := c.Admin().Status(ctx)
		if err != nil || len(status.Members) != 3 {
			t.Fatalf("status = %+v, %v; want three members", status, err)
		}
		for _, m := range status.Members {
			if !m.Healthy {
				t.Errorf("%s is not healthy", m.ID)
			}
		}
		verdicts, err := c.Expectations(ctx)
		if err != nil || len(verdicts) != 3 || !verdicts[0].Met { // an unmet one would be first
			t.Errorf("verdicts = %+v, %v; want three that are met", verdicts, err)
		}
		cancel()
		if err := <-result; err != nil {
			t.Errorf("Run = %v, want nil after an interrupt", err)
		}
	})
}
