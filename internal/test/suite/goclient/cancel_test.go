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

// TestWaitCanceledDuringPartition checks that the server eventually learns of a cancellation,
// however long it was unreachable, so that the lease holds no unwanted lock.
func TestWaitCanceledDuringPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		holder := s.Client(t)
		const callTimeout = 500 * time.Millisecond
		c := s.Client(t, client.WithCallTimeout(callTimeout))
		lease, err := c.Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		lock := acquire(t, holder, "a", client.TTL(time.Hour))
		ctx, cancel := context.WithCancel(t.Context())
		got := make(chan error, 1)
		go func() {
			_, err := lease.Acquire(ctx, "a")
			got <- err
		}()
		waitForWaiters(t, holder, "a", 1)
		s.Cut()
		cancel()
		if err := <-got; !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrNotAcquired) {
			t.Fatal(err)
		}
		time.Sleep(3 * callTimeout)
		s.Restore()
		waitForWaiters(t, holder, "a", 0)
		if err := lock.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitUntilFree(t, holder, "a")
		if err := lease.Err(); err != nil {
			t.Error(err)
		}
	})
}

// TestReleaseWithCanceledContext checks that the release is still delivered. The lease stays
// alive, so nothing else would free the lock.
func TestReleaseWithCanceledContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		for _, unary := range []bool{false, true} {
			for _, cut := range []bool{false, true} {
				s := clienttest.StartInBubble(t)
				const callTimeout = 500 * time.Millisecond
				opts := withUnaryIf(unary, client.WithCallTimeout(callTimeout))
				c, other := s.Client(t, opts...), s.Client(t)
				lease, err := c.Grant(t.Context(), time.Hour)
				if err != nil {
					t.Fatal(err)
				}
				under, err := lease.Acquire(t.Context(), "under")
				if err != nil {
					t.Fatal(err)
				}
				own := acquire(t, c, "own", client.TTL(time.Hour))
				id, err := other.Admin().Grant(t.Context(), time.Hour)
				if err != nil {
					t.Fatal(err)
				}
				others := acquire(t, c, "others", client.UnderLeaseID(id))
				if cut {
					s.Cut()
				}
				for _, l := range []*client.Lock{under, own, others} {
					l.Release(ended)
					if !errors.Is(l.Err(), client.ErrReleased) {
						t.Errorf("%s: %v", l.Name(), l.Err())
					}
				}
				if cut {
					time.Sleep(2 * callTimeout) // until the calls have given up
					s.Restore()
				}
				for _, name := range []string{"under", "own", "others"} {
					waitUntilFree(t, other, name)
				}
			}
		}
	})
}

// TestCancelAfterRestartReturnsContextError checks that a canceled wait does not return
// ErrUnavailable once the server is back and the request is queued again.
func TestCancelAfterRestartReturnsContextError(t *testing.T) {
	for _, unary := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := clienttest.StartInBubble(t)
			other, c := s.Client(t), s.Client(t, withUnaryIf(unary)...)
			acquire(t, other, "a")
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() {
				_, err := c.Acquire(ctx, "a")
				ended <- err
			}()
			waitForWaiters(t, other, "a", 1)
			s.Cut()
			time.Sleep(3 * time.Second)
			s.Restore()
			time.Sleep(3 * time.Second)
			waitForWaiters(t, other, "a", 1)
			cancel()
			if err := <-ended; !errors.Is(err, context.Canceled) || errors.Is(err, client.ErrUnavailable) || !errors.Is(err, client.ErrNotAcquired) {
				t.Errorf("unary %v: %v", unary, err)
			}
		})
	}
}

// TestCallsWithDoneContext checks that calls return the context's error, not ErrUnavailable.
func TestCallsWithDoneContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clienttest.StartInBubble(t)
		c := s.Client(t)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		late, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		time.Sleep(2 * time.Second)
		failed := 0
		for _, ctx := range []context.Context{canceled, late} {
			lock := acquire(t, c, "held")
			for name, call := range map[string]func() error{
				"acquire": func() error { _, err := c.Acquire(ctx, "a/"+ctx.Err().Error()); return err },
				"try":     func() error { _, err := c.TryAcquire(ctx, "b/"+ctx.Err().Error()); return err },
				"get":     func() error { _, err := c.Get(ctx, "a"); return err },
				"check":   func() error { _, err := c.CheckToken(ctx, "a", 1); return err },
				"grant":   func() error { _, err := c.Grant(ctx, time.Minute); return err },
				"status":  func() error { _, err := c.Admin().Status(ctx); return err },
				"value":   func() error { return lock.SetValue(ctx, "b") },
				"watch": func() error {
					for _, err := range c.Watch(ctx, "", 0) {
						return err
					}
					return nil
				},
			} {
				// A call on the stream is still sent, and succeeds if its answer arrives first.
				if err := call(); err != nil && !errors.Is(err, ctx.Err()) || errors.Is(err, client.ErrUnavailable) {
					t.Errorf("%s, %v: %v", name, ctx.Err(), err)
				} else if err != nil {
					failed++
				}
			}
			if err := lock.Release(ctx); err != nil && !errors.Is(err, ctx.Err()) { // the release is sent anyway
				t.Errorf("release, %v: %v", ctx.Err(), err)
			}
		}
		if failed < 6 { // get, status and watch do not use the stream
			t.Errorf("only %d calls failed", failed)
		}
	})
}
