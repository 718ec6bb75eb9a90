package goclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

type lockedFunc = func(context.Context, *client.Lock) error

var errSecondTerm = errors.New("elected again")

// electOnce runs fn for the first term, and returns errSecondTerm if there is another.
func electOnce(c *client.Client, ctx context.Context, name string, fn lockedFunc, opts ...client.AcquireOption) error {
	hasLed := false
	return c.Elect(ctx, name, "", func(ctx context.Context, l *client.Lock) error {
		if hasLed {
			return errSecondTerm
		}
		hasLed = true
		return fn(ctx, l)
	}, opts...)
}

var jobRunners = map[string]func(*client.Client, context.Context, string, lockedFunc, ...client.AcquireOption) error{
	"Do": (*client.Client).Do, "Elect": electOnce,
}

func TestOwnReleaseKeepsTheResult(t *testing.T) {
	failed := errors.New("failed")
	for name, test := range map[string]struct {
		fn   lockedFunc
		want error
	}{
		"error":          {func(ctx context.Context, l *client.Lock) error { defer l.Release(ctx); return failed }, failed},
		"success":        {func(ctx context.Context, l *client.Lock) error { defer l.Release(ctx); return nil }, nil},
		"shared handle":  {func(ctx context.Context, l *client.Lock) error { l.Share(); l.Release(ctx); return failed }, failed},
		"Release":        {func(ctx context.Context, l *client.Lock) error { return l.Release(ctx) }, nil},
		"ReleaseUnused":  {func(ctx context.Context, l *client.Lock) error { return l.ReleaseUnused(ctx) }, nil},
		"wrong HandOver": {func(ctx context.Context, l *client.Lock) error { return l.HandOver(ctx, 1) }, client.ErrNotWaiting},
	} {
		for runner, run := range jobRunners {
			t.Run(runner+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					opts := []client.AcquireOption{client.Wait(0)}
					if name == "ReleaseUnused" {
						opts = append(opts, client.AtLeast(time.Minute))
					}
					if err := run(clienttest.StartInBubble(t).Client(t), t.Context(), "job", test.fn, opts...); !errors.Is(err, test.want) {
						t.Errorf("error = %v, want %v", err, test.want)
					}
				})
			})
		}
	}
}

func TestDeposedLeaderCampaignsAfterOwnRelease(t *testing.T) {
	for name, depose := range map[string]func(context.Context, *client.Client) error{
		"break": func(ctx context.Context, c *client.Client) error {
			return c.Admin().Break(ctx, "job", client.BreakRequest{})
		},
		"recall": func(ctx context.Context, c *client.Client) error {
			return c.Recall(ctx, "job", client.RecallRequest{Within: time.Minute})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := clienttest.StartInBubble(t).Client(t)
			err := electOnce(c, t.Context(), "job", func(ctx context.Context, l *client.Lock) error {
				defer l.Release(ctx)
				if err := depose(t.Context(), c); err != nil {
					t.Fatal(err)
				}
				<-ctx.Done()
				return ctx.Err()
			})
			if err != errSecondTerm {
				t.Errorf("Elect after a %s = %v, want another term", name, err)
			}
		})
	}
}

func TestOwnReleaseDoesNotHideDoubt(t *testing.T) {
	for runner, run := range jobRunners {
		for serverReturns, want := range map[bool]error{false: client.ErrInDoubt, true: nil} {
			runOutageScene(t, func(s *outageScene) {
				err := run(s.holder, s.Context(), "job", func(ctx context.Context, l *client.Lock) error {
					defer l.Release(ctx)
					s.stopServer()
					time.Sleep(time.Minute)
					if serverReturns {
						s.startServer()
					}
					return nil
				}, client.MaxDoubt(time.Hour), client.Wait(time.Minute))
				if !errors.Is(err, want) {
					s.Errorf("%s = %v, want %v", runner, err, want)
				}
			})
		}
	}
}

// Do and Elect release a lock again after their function has released it.
func TestSecondReleaseInDoubtSparesSuccessor(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		old, _ := returnFromOldCopy(s)
		for range 2 {
			if err := old.Release(s.Context()); !errors.As(err, new(*client.LostError)) {
				s.Errorf("Release = %v, want a loss", err)
			}
		}
		wantHolders(s.T, s.operator, "job", 1)
	})
}
