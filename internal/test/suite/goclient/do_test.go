package goclient

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

func TestDoReleasesTheLock(t *testing.T) {
	failed := errors.New("failed")
	for name, test := range map[string]struct {
		work func(ctx context.Context, l *client.Lock, cancel func()) error
		want error
	}{
		"success": {func(context.Context, *client.Lock, func()) error { return nil }, nil},
		"error":   {func(context.Context, *client.Lock, func()) error { return failed }, failed},
		"panic":   {func(context.Context, *client.Lock, func()) error { panic(failed) }, failed},
		"early release": {func(ctx context.Context, l *client.Lock, _ func()) error {
			return l.Release(context.WithoutCancel(ctx))
		}, nil},
		"cancellation": {func(ctx context.Context, _ *client.Lock, cancel func()) error { cancel(); return ctx.Err() }, context.Canceled},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clienttest.StartInBubble(t).Client(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var err error
				defer func() {
					if thrown, ok := recover().(error); ok {
						err = thrown
					}
					if err != test.want {
						t.Errorf("Do = %v, want %v", err, test.want)
					}
					if _, err := c.TryAcquire(t.Context(), "job"); err != nil {
						t.Errorf("TryAcquire after Do = %v, want a grant", err)
					}
				}()
				err = c.Do(ctx, "job", func(ctx context.Context, l *client.Lock) error { return test.work(ctx, l, cancel) })
			})
		})
	}
}

func TestDoReportsALossDespiteSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		err := c.Do(t.Context(), "job", func(ctx context.Context, _ *client.Lock) error {
			if err := c.Do(ctx, "job", nil, client.Wait(0)); !errors.Is(err, client.ErrNotAcquired) {
				t.Errorf("Do on a held lock = %v, want ErrNotAcquired", err)
			}
			if err := c.Admin().Break(t.Context(), "job", client.BreakRequest{By: "ann"}); err != nil {
				t.Fatal(err)
			}
			<-ctx.Done()
			if cause := context.Cause(ctx); !errors.As(cause, new(*client.LostError)) {
				t.Errorf("cause = %v, want a loss", cause)
			}
			return nil
		})
		if lost, ok := errors.AsType[*client.LostError](err); !ok || lost.By != "ann" {
			t.Errorf("Do = %v, want a loss caused by ann", err)
		}
		err = c.Do(t.Context(), "job", func(context.Context, *client.Lock) error { return c.Close() })
		if !errors.Is(err, client.ErrClosed) {
			t.Errorf("Do across Close = %v, want ErrClosed", err)
		}
	})
}

func breakOwn(t *testing.T, c *client.Client, l *client.Lock) {
	t.Helper()
	if err := c.Admin().Break(t.Context(), l.Name(), client.BreakRequest{}); err != nil {
		t.Fatal(err)
	}
}

func TestLossDoesNotPassForAShutdown(t *testing.T) {
	failed := errors.New("failed")
	for name, afterBreak := range map[string]func(ctx context.Context, c *client.Client, cancel func()){
		"noticed":           func(ctx context.Context, _ *client.Client, _ func()) { <-ctx.Done() },
		"found by release":  func(context.Context, *client.Client, func()) {},
		"caller cancels":    func(ctx context.Context, _ *client.Client, cancel func()) { <-ctx.Done(); cancel() },
		"closed afterwards": func(ctx context.Context, c *client.Client, _ func()) { <-ctx.Done(); c.Close() },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := clienttest.StartInBubble(t).Client(t, withUnaryIf(name == "found by release")...)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := c.Do(ctx, "job", func(ctx context.Context, l *client.Lock) error {
				breakOwn(t, c, l)
				afterBreak(ctx, c, cancel)
				return errors.Join(failed, context.Canceled)
			})
			isLoss := errors.As(err, new(*client.LostError)) || errors.Is(err, client.ErrNotHeld)
			if !isLoss || !errors.Is(err, failed) || errors.Is(err, context.Canceled) {
				t.Errorf("%s: Do = %v, want the loss and the function's error, but no match with context.Canceled", name, err)
			}
		})
	}
}

func TestLossOfAnInnerLockFailsTheJob(t *testing.T) {
	for runner, run := range jobRunners {
		for _, isInnerJob := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := connect(t, startCluster(t))
				inner := func(ctx context.Context, l *client.Lock) error {
					breakOwn(t, c, l)
					<-ctx.Done()
					return errors.Join(ctx.Err(), l.Err())
				}
				err := run(c, t.Context(), "outer", func(ctx context.Context, _ *client.Lock) error {
					if isInnerJob {
						return c.Do(ctx, "inner", inner)
					}
					l := acquire(t, c, "inner")
					return inner(l.Context(), l)
				})
				if !errors.As(err, new(*client.LostError)) || errors.Is(err, context.Canceled) {
					t.Errorf("%s = %v, want a loss and no match with context.Canceled", runner, err)
				}
				h, err := c.History(t.Context(), "outer")
				want := &client.Outcome{Detail: "client.LostError"}
				if err != nil || len(h.Entries) != 1 || !reflect.DeepEqual(h.Entries[0].Outcome, want) {
					t.Errorf("History = %+v, %v; want one hold with the outcome %+v", h, err, want)
				}
			})
		}
	}
}

func TestRevokeStopsAJobUnderTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		lease, err := c.Grant(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		err = c.Do(t.Context(), "job", func(_ context.Context, l *client.Lock) error {
			lease.Revoke(t.Context())
			if l.Err() == nil {
				t.Error("the job believes that it holds its lock after Revoke")
			}
			return nil
		}, client.UnderLeaseID(lease.ID()))
		if lost, ok := errors.AsType[*client.LostError](err); !ok || lost.Cause != client.CauseRevoked {
			t.Errorf("Do = %v, want a revocation", err)
		}
	})
}
