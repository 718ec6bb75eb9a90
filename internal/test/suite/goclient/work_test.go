package goclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

type lockedWork = func(context.Context, *client.Lock) error

// scopes are the calls that run a function under the lock "job".
var scopes = map[string]func(*client.Client, lockedWork) error{
	"Do": func(c *client.Client, fn lockedWork) error {
		return c.Do(context.Background(), "job", fn, client.TTL(time.Second))
	},
	"Elect": func(c *client.Client, fn lockedWork) error {
		return c.Elect(context.Background(), "job", "", fn, client.TTL(time.Second))
	},
}

func wantHolders(t *testing.T, c *client.Client, name string, want int) {
	t.Helper()
	if info, err := c.Get(t.Context(), name); err != nil || len(info.Holders) != want {
		t.Errorf("%s has %d holders (error %v), want %d", name, len(info.Holders), err, want)
	}
}

func TestCloseWaitsForWorkThatStops(t *testing.T) {
	for name, scope := range scopes {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := clienttest.StartInBubble(t)
				c, other := server.Client(t), server.Client(t)
				ended := make(chan error)
				go func() {
					ended <- scope(c, func(ctx context.Context, _ *client.Lock) error {
						<-ctx.Done()
						time.Sleep(time.Second)
						wantHolders(t, other, "job", 1)
						return nil
					})
				}()
				time.Sleep(time.Second)
				c.Close()
				wantHolders(t, other, "job", 0)
				if err := <-ended; !errors.Is(err, client.ErrClosed) {
					t.Errorf("%s = %v, want ErrClosed", name, err)
				}
			})
		})
	}
}

func TestCloseKeepsTheLockOfWorkThatContinues(t *testing.T) {
	for name, scope := range scopes {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := clienttest.StartInBubble(t)
				c, other := server.Client(t), server.Client(t)
				if _, err := c.Acquire(t.Context(), "idle"); err != nil {
					t.Fatal(err)
				}
				observed := make(chan error, 1)
				go func() {
					var last error
					for _, last = range c.Observe(context.Background(), "quiet") {
					}
					observed <- last
				}()
				err := scope(c, func(_ context.Context, l *client.Lock) error {
					c.Close()
					if err := <-observed; !errors.Is(err, client.ErrClosed) || l.Err() == nil {
						t.Errorf("after Close, Observe = %v and Err = %v, want ErrClosed and an error", err, l.Err())
					}
					wantHolders(t, other, "idle", 0)
					server.Advance(5 * time.Second)
					wantHolders(t, other, "job", 1)
					return nil
				})
				if !errors.Is(err, client.ErrClosed) {
					t.Errorf("%s = %v, want ErrClosed", name, err)
				}
				wantHolders(t, other, "job", 0)
			})
		})
	}
}

// blockedLog is a log destination that accepts nothing until it is closed.
type blockedLog chan struct{}

func (b blockedLog) Write(p []byte) (int, error) {
	<-b
	return len(p), nil
}

func TestBlockedLoggerDoesNotHideALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, log := clienttest.StartInBubble(t), make(blockedLog)
		defer close(log)
		logger := zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{}), zapcore.AddSync(log), zap.WarnLevel))
		warnings := make(chan client.Warning, 10)
		c := server.Client(t, client.WithLogger(logger), client.WithOnWarning(func(w client.Warning) { warnings <- w }))
		l, err := c.Acquire(t.Context(), "job", client.TTL(time.Second))
		if err != nil {
			t.Fatal(err)
		}
		server.Cut()
		server.Advance(time.Second)
		if l.Context().Err() == nil || len(warnings) == 0 {
			t.Errorf("after a TTL, the context's error = %v with %d warnings, want a loss and a warning", l.Context().Err(), len(warnings))
		}
	})
}
