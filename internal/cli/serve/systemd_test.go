package serve

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdogIsResetOnlyWhileServerResponds(t *testing.T) {
	for timeout, want := range map[time.Duration][]string{
		0:           {"0s READY=1", "1h0m0s STOPPING=1"},
		time.Minute: {"0s READY=1", "0s WATCHDOG=1", "15s WATCHDOG=1", "30s WATCHDOG=1", "1h0m0s STOPPING=1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			start := time.Now()
			hangAfter40s := func(ctx context.Context) error {
				if time.Since(start) > 40*time.Second {
					<-ctx.Done()
				}
				return ctx.Err()
			}
			var got []string
			reportState(ctx, timeout, hangAfter40s, func(state string) { got = append(got, time.Since(start).String()+" "+state) })
			if !slices.Equal(got, want) {
				t.Errorf("with timeout %v: got %q, want %q", timeout, got, want)
			}
		})
	}
}
