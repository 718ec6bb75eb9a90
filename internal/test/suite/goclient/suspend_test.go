package goclient

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

// timeline is a real clock whose elapsed time, which a client uses for deadlines, comes from now.
type timeline struct {
	clockwork.Clock
	now func() time.Duration
}

func (c timeline) Since(time.Time) time.Duration { return c.now() }

// withTimeline replaces a client's lease clock, but not its timers.
func withTimeline(now func() time.Duration) client.Option {
	return client.WithClock(timeline{clockwork.NewRealClock(), now})
}

// sleeper is the clock of a machine that the test can suspend.
type sleeper struct {
	start time.Time
	slept atomic.Int64
}

func (s *sleeper) now() time.Duration { return time.Since(s.start) + time.Duration(s.slept.Load()) }

// TestSuspendedMachineLosesLock checks that a lock held across a suspension is lost at the next
// check, and that the TTL of the first grant afterward counts from after the suspension.
func TestSuspendedMachineLosesLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := clienttest.StartInBubble(t)
		machine := &sleeper{start: time.Now()}
		c, err := newClient([]string{server.Endpoint}, withTimeline(machine.now))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := acquire(t, c, "awake").Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		machine.slept.Add(int64(time.Hour))
		l := acquire(t, c, "rested", client.TTL(time.Minute))
		if err := l.Err(); err != nil || l.Remaining() < 30*time.Second {
			t.Fatalf("the first lock after the sleep: %v, remaining %v", err, l.Remaining())
		}
		machine.slept.Add(int64(time.Hour))
		var lost *client.LostError
		if err := l.Err(); !errors.As(err, &lost) || lost.Cause != client.CauseUnreachable {
			t.Fatalf("a lock held across the suspension: %v", err)
		}
	})
}
