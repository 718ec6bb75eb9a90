package goclient

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
)

// servedClient returns a client of a new server on the bubble's clock.
func servedClient(t *testing.T) *client.Client {
	address := memnet.Address()
	serveAt(t, address, "")
	return clientOf(t, address)
}

// reporter returns the holder of the lock "job", once the clients are idle.
func reporter(t *testing.T, c *client.Client) client.Holder {
	t.Helper()
	synctest.Wait()
	k, err := c.Get(t.Context(), "job")
	if err != nil || len(k.Holders) != 1 {
		t.Fatalf("lock = %+v (%v), want one holder", k, err)
	}
	return k.Holders[0]
}

func TestProgressIsSentEveryFiveSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servedClient(t)
		l := acquire(t, c, "job")
		start := time.Now()
		changes := make(map[time.Duration]bool)
		for range 220 {
			l.SetProgress("working")
			time.Sleep(100 * time.Millisecond)
			if at := reporter(t, c).ChangedAt; !at.IsZero() {
				changes[at.Sub(start).Truncate(time.Second)] = true
			}
		}
		if len(changes) != 4 || !changes[5*time.Second] || !changes[20*time.Second] {
			t.Errorf("reports arrived after %v, want one every five seconds", changes)
		}

		l.SetProgress("last")
		time.Sleep(time.Hour)
		if h := reporter(t, c); h.Progress() != "last" || h.ChangedAt.Sub(start) > 30*time.Second {
			t.Errorf("holder = %+v, want the last text, and no report after it", h)
		}
	})
}

func TestProgressOutlastsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address, dir := memnet.Address(), t.TempDir()
		stop := serveAt(t, address, dir)
		c := clientOf(t, address, client.WithCallTimeout(10*time.Second))
		l := acquire(t, c, "job", client.TTL(10*time.Minute))
		stop()
		start := time.Now()
		l.SetProgress("first")
		time.Sleep(6 * time.Second)
		l.SetProgress("second")
		if took := time.Since(start) - 6*time.Second; took != 0 {
			t.Errorf("the calls took %v", took)
		}
		called := time.Now()
		if err := l.SetValue(t.Context(), "address"); !errors.Is(err, client.ErrUnavailable) || time.Since(called) > 11*time.Second {
			t.Errorf("behind a report, SetValue = %v after %v, want ErrUnavailable after one call timeout", err, time.Since(called))
		}
		time.Sleep(time.Minute)
		serveAt(t, address, dir)
		time.Sleep(30 * time.Second)
		if got := reporter(t, c).Progress(); got != "second" {
			t.Errorf("progress = %q, want the last text", got)
		}
	})
}

func TestProgressOfSharedHandles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servedClient(t)
		first := acquire(t, c, "job")
		second := first.Share()
		first.SetProgress("before the release")
		if err := first.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		second.SetProgress("after the release")
		first.SetProgress("from a released handle")
		time.Sleep(6 * time.Second)
		if got := reporter(t, c).Progress(); got != "after the release" {
			t.Errorf("progress = %q, want that of the remaining handle", got)
		}
	})
}

func TestProgressBesideOtherMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servedClient(t)
		l := acquire(t, c, "job", client.Value("address"))
		l.SetProgress("x" + strings.Repeat("é", 1000))
		time.Sleep(6 * time.Second)
		want := "x" + strings.Repeat("é", 127)
		if h := reporter(t, c); h.Progress() != want || h.Value() != "address" {
			t.Errorf("metadata = %q, want the value, and the text cut between two characters", h.Metadata)
		}

		if err := l.SetMetadata(t.Context(), map[string]string{"step": "2"}); err != nil {
			t.Fatal(err)
		}
		if h := reporter(t, c); h.Progress() != want || h.Value() != "" {
			t.Errorf("replaced metadata = %q, want the report and no value", h.Metadata)
		}

		if err := l.SetValue(t.Context(), strings.Repeat("x", 4000)); err != nil {
			t.Errorf("a value that fits only without the report: %v", err)
		}

		if err := l.SetMetadata(t.Context(), map[string]string{"full": strings.Repeat("x", 4090)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		l.SetProgress("there is no room for this")
		time.Sleep(6 * time.Second)
		if age := time.Since(reporter(t, c).ChangedAt); age > 2*time.Second {
			t.Errorf("with full metadata, the last report is %v old, want it to count without its text", age)
		}
	})
}
