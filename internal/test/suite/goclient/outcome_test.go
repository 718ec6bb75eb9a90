package goclient

import (
	"context"
	"errors"
	"reflect"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
)

// The conformance suite has the endings that all languages share.
func TestDoReportsOutcome(t *testing.T) {
	exceeded := &client.Outcome{Detail: "context deadline exceeded"}
	for name, test := range map[string]struct {
		work func(ctx context.Context, cancel func()) error
		want *client.Outcome
	}{
		"panic":                    {func(context.Context, func()) error { panic("secret") }, &client.Outcome{Detail: "panic"}},
		"Goexit":                   {func(context.Context, func()) error { runtime.Goexit(); return nil }, &client.Outcome{Detail: "panic"}},
		"deadline":                 {func(ctx context.Context, _ func()) error { <-ctx.Done(); return ctx.Err() }, exceeded},
		"swallowed deadline":       {func(ctx context.Context, _ func()) error { <-ctx.Done(); return nil }, nil},
		"swallowed cancellation":   {func(_ context.Context, cancel func()) error { cancel(); return nil }, nil},
		"error after cancellation": {func(_ context.Context, cancel func()) error { cancel(); return errors.New("killed") }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := connect(t, startCluster(t))
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				var job sync.WaitGroup
				job.Go(func() {
					defer func() { recover() }()
					c.Do(ctx, "job", func(ctx context.Context, _ *client.Lock) error { return test.work(ctx, cancel) })
				})
				job.Wait()
				h, err := c.History(t.Context(), "job")
				if err != nil || len(h.Entries) != 1 || h.Entries[0].Cause != client.CauseReleased {
					t.Fatalf("History = %+v, %v; want one released hold", h, err)
				}
				if got := h.Entries[0].Outcome; !reflect.DeepEqual(got, test.want) {
					t.Errorf("outcome = %+v, want %+v", got, test.want)
				}
			})
		})
	}
}
