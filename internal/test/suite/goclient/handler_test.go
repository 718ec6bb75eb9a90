package goclient

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
)

func awaitLoss(ctx context.Context, _ *client.Lock) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestDoAllGuardsEveryLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		reader := acquire(t, c, "b", client.Shared())
		var guard fence.Memory
		err := c.DoAll(t.Context(), []string{"b", "a"}, func(ctx context.Context, lock *client.Lock) error {
			want := map[string]fence.Pass{
				"a": {Token: lock.Token(), Floor: lock.Token(), Resource: "a"},
				"b": {Token: lock.Token(), Floor: reader.Token(), Resource: "b"},
			}
			if got := lock.Passes(); !maps.Equal(got, want) {
				t.Errorf("Passes = %v, want %v", got, want)
			}
			return guard.WriteAll(ctx, lock.Passes(), func() error { return nil })
		}, client.Shared())
		if err != nil {
			t.Fatal(err)
		}
		acquire(t, c, "a", client.Wait(0))
	})
}

func TestDoReportsItsLossAsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		c.Do(t.Context(), "job", func(ctx context.Context, lock *client.Lock) error {
			lock.SetOutcome(client.Outcome{Succeeded: true})
			return awaitLoss(ctx, lock)
		}, client.AtMost(time.Minute))

		bare := acquire(t, c, "bare", client.AtMost(time.Minute))
		<-bare.Context().Done()
		bare.Release(t.Context())

		for name, want := range map[string]*client.Outcome{"job": {Detail: "lost: overdue"}, "bare": nil} {
			h, err := c.History(t.Context(), name)
			if err != nil || len(h.Entries) != 1 || !reflect.DeepEqual(h.Entries[0].Outcome, want) {
				t.Errorf("History(%q) = %+v, %v; want one hold with the outcome %+v", name, h, err, want)
			}
		}
	})
}

func TestIsTemporary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		acquire(t, c, "busy")
		do := func(name string, result error, opts ...client.AcquireOption) error {
			return c.Do(t.Context(), name, func(context.Context, *client.Lock) error { return result }, opts...)
		}
		for name, test := range map[string]struct {
			err  error
			want bool
		}{
			"success":      {do("free", nil), false},
			"own error":    {do("free", errors.New("insufficient funds")), false},
			"own timeout":  {do("free", context.DeadlineExceeded), false},
			"invalid name": {do("", nil), false},
			"denied":       {client.ErrDenied, false},
			"replaced":     {&client.LostError{Cause: client.CauseReplaced}, false},
			"busy":         {do("busy", nil, client.Wait(0)), true},
			"timeout":      {do("busy", nil, client.Wait(time.Second)), true},
			"lost":         {c.Do(t.Context(), "slow", awaitLoss, client.AtMost(time.Second)), true},
			"stale":        {do("free", fmt.Errorf("write: %w", &fence.StaleError{})), true},
			"unavailable":  {client.ErrUnavailable, true},
			"full queue":   {client.ErrExhausted, true},
			"grace period": {client.ErrGracePeriod, true},
			"deadlock":     {client.ErrDeadlock, true},
			"in doubt":     {client.ErrInDoubt, true},
		} {
			if got := client.IsTemporary(test.err); got != test.want {
				t.Errorf("%s: IsTemporary(%v) = %v, want %v", name, test.err, got, test.want)
			}
		}
	})
}

func TestWaitTimeoutNamesItsObstacle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		holder := acquire(t, c, "held", client.Owner("ann; bob"))
		first := acquire(t, c, "shared", client.Shared(), client.Owner("ann"))
		acquire(t, c, "shared", client.Shared())
		delayed := acquire(t, c, "delayed", client.LockDelay(time.Minute))
		if err := c.Admin().Break(t.Context(), "delayed", client.BreakRequest{Token: delayed.Token()}); err != nil {
			t.Fatal(err)
		}
		for name, why := range map[string]string{
			"held":    fmt.Sprintf("held by ann; bob with token %d", holder.Token()),
			"shared":  fmt.Sprintf("held by ann with token %d (1 of 2 holders)", first.Token()),
			"delayed": "its lock-delay has not ended",
		} {
			_, err := c.AcquireAll(t.Context(), []string{"a free one", name}, client.Wait(5*time.Second))
			if want := fmt.Sprintf("not acquired within 5s: lock %q is not free: %s", name, why); err == nil || err.Error() != want {
				t.Errorf("the wait ended with %v, want %s", err, want)
			}
		}
	})
}
