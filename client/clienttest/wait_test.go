package clienttest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

func TestWaitForBusyLock(t *testing.T) {
	for name, test := range map[string]struct {
		timeout, wait time.Duration
		meanwhile     func(*clienttest.Server)
		want          error
		wantAdvice    bool
	}{
		"wait":     {time.Hour, time.Second, func(*clienttest.Server) {}, client.ErrUnavailable, true},
		"deadline": {time.Second, time.Hour, func(*clienttest.Server) {}, context.DeadlineExceeded, true},
		"advanced": {time.Hour, time.Second, func(s *clienttest.Server) { s.Advance(2 * time.Second) }, client.ErrNotAcquired, false},
		"cut":      {time.Second, time.Hour, (*clienttest.Server).Cut, client.ErrUnavailable, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := clienttest.StartInBubble(t)
				c := s.Client(t)
				if _, err := c.Acquire(t.Context(), "a"); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				result := make(chan error)
				go func() {
					_, err := c.Acquire(ctx, "a", client.Wait(test.wait))
					result <- err
				}()
				synctest.Wait()
				test.meanwhile(s)
				if err := <-result; !errors.Is(err, test.want) || strings.Contains(err.Error(), "call Advance") != test.wantAdvice {
					t.Errorf("Acquire = %v, want %v (with advice: %t)", err, test.want, test.wantAdvice)
				}
			})
		})
	}
}
