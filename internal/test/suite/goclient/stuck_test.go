package goclient

import (
	"context"
	"errors"
	"log"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

func TestElectWarnsOfStuckLeader(t *testing.T) {
	for _, c := range []struct {
		name     string
		isLost   bool
		lingers  time.Duration
		warnings int32
	}{{"lost and slow", true, time.Minute, 1}, {"lost and quick", true, 9 * time.Second, 0}, {"healthy", false, time.Minute, 0}} {
		synctest.Test(t, func(t *testing.T) {
			var warnings atomic.Int32
			locks := clienttest.StartInBubble(t).Client(t, client.WithOnWarning(func(w client.Warning) {
				if errors.Is(w.Err, client.ErrLeaderStuck) {
					warnings.Add(1)
				}
			}))
			terms := 0
			err := locks.Elect(t.Context(), "a", "", func(ctx context.Context, _ *client.Lock) error {
				terms++
				if terms > 1 {
					return nil
				}
				if c.isLost {
					locks.Admin().Break(t.Context(), "a", client.BreakRequest{By: "operator"})
					<-ctx.Done()
				}
				time.Sleep(c.lingers)
				return nil
			})
			time.Sleep(time.Minute)
			if got := warnings.Load(); err != nil || got != c.warnings {
				t.Errorf("%s: Elect = %v with %d warnings, want success with %d", c.name, err, got, c.warnings)
			}
		})
	}
}

// TestStuckCallbackIsLogged is not parallel, because it captures the default logger.
func TestStuckCallbackIsLogged(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for lasts, want := range map[time.Duration]int{9 * time.Second: 0, time.Minute: 1} {
		var logged strings.Builder
		log.SetOutput(&logged)
		synctest.Test(t, func(t *testing.T) {
			locks := clienttest.StartInBubble(t).Client(t)
			acquire(t, locks, "a", client.OnRecall(func(client.Recall) { time.Sleep(lasts) }))
			if err := locks.Recall(t.Context(), "a", client.RecallRequest{Within: time.Hour}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
		})
		if got := strings.Count(logged.String(), "a callback has not returned"); got != want {
			t.Errorf("a callback that lasts %v was logged %d times, want %d", lasts, got, want)
		}
	}
}
