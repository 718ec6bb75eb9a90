package goclient

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	"github.com/distlock/distlock/internal/test/kit/nettest"
)

// distantScene has a server that clients reach over a network with latency, so that a context can end
// during a call. The observer has no latency, so it sees what a program that exits would leave behind.
type distantScene struct {
	*testing.T
	observer *client.Client
	network  *memnet.Network
	proxy    *nettest.Faulty
	endpoint string
}

func runDistantScene(t *testing.T, latency time.Duration, fn func(s *distantScene)) {
	synctest.Test(t, func(t *testing.T) {
		address, network := memnet.Address(), memnet.NewNetwork(latency)
		serveAt(t, address, "")
		listen := func(kind, _ string) (net.Listener, error) {
			return network.Start("proxy").Listen(kind, network.Address("proxy").String())
		}
		proxy := nettest.Network{Listen: listen, Dial: memnet.DialContext}.Faulty(t, address)
		fn(&distantScene{t, clientOf(t, address), network, proxy, proxy.Address(address)})
	})
}

// connect returns a client that has a connection already.
func (s *distantScene) connect(opts ...client.Option) *client.Client {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return s.network.Start("program").DialContext(ctx, "tcp", address)
	}
	defaults := []client.Option{client.WithDialOptions(grpc.WithContextDialer(dial)), client.WithOnWarning(func(client.Warning) {})}
	c := clientOf(s.T, s.endpoint, append(defaults, opts...)...)
	if err := acquire(s.T, c, "first").Release(s.Context()); err != nil {
		s.Fatal(err)
	}
	return c
}

// canceledAfter returns a context that is canceled with cause after d, or at once if d is 0.
func canceledAfter(d time.Duration, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	if d == 0 {
		cancel(cause)
	}
	time.AfterFunc(d, func() { cancel(cause) })
	return ctx
}

// lossOf breaks a new hold, and returns its error.
func (s *distantScene) lossOf(name string) *client.LostError {
	l := acquire(s.T, s.observer, name)
	if err := s.observer.Admin().Break(s.Context(), name, client.BreakRequest{}); err != nil {
		s.Fatal(err)
	}
	return waitForLoss(s.T, l)
}

func TestCanceledWaitRevealsOnlyCausesThatAreNotItsResult(t *testing.T) {
	for _, unary := range []bool{false, true} {
		runDistantScene(t, time.Millisecond, func(s *distantScene) {
			c := s.connect(withUnaryIf(unary)...)
			acquire(s.T, s.observer, "busy")
			_, refusal := c.TryAcquire(s.Context(), "busy")
			_, invalid := c.TryAcquire(s.Context(), "")
			for _, test := range []struct {
				cause      error
				isRevealed bool
			}{
				{errors.New("failed"), true}, {s.lossOf("outer"), true}, {client.ErrRecalled, true},
				{client.ErrUnavailable, false}, {client.ErrClosed, false}, {context.DeadlineExceeded, false},
			} {
				_, err := c.Acquire(canceledAfter(time.Second, test.cause), "busy")
				if !errors.Is(err, context.Canceled) || errors.Is(err, test.cause) != test.isRevealed {
					s.Errorf("Acquire = %v, want context.Canceled, and a match with %q to be %v", err, test.cause, test.isRevealed)
				}
			}
			for _, cause := range []error{refusal, invalid} {
				_, err := c.Get(canceledAfter(0, cause), "free")
				isMistaken := errors.Is(err, client.ErrNotAcquired) || errors.Is(err, client.ErrInvalid) || errors.As(err, new(*client.Error))
				if !errors.Is(err, context.Canceled) || isMistaken {
					s.Errorf("Get = %v, want context.Canceled and no response", err)
				}
				c.Acquire(canceledAfter(time.Second, cause), "busy")
			}
			waitForWaiters(s.T, s.observer, "busy", 0)
		})
	}
}

func TestCanceledWaitDoesNotReportAnotherLeasesRevocation(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		acquire(s.T, s.observer, "busy")
		revoked := &client.LostError{Cause: client.CauseRevoked, Names: []string{"outer"}}
		_, err := s.connect().Acquire(canceledAfter(time.Second, revoked), "busy", client.FailIfRevoked())
		if !errors.Is(err, context.Canceled) || errors.As(err, new(*client.LostError)) {
			s.Errorf("Acquire = %v, want context.Canceled and no *LostError", err)
		}
	})
}

func TestCallOnALockDoesNotReportAnotherLocksLoss(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		l := acquire(s.T, s.connect(), "inner")
		err := l.SetValue(canceledAfter(0, s.lossOf("outer")), "v")
		if !errors.Is(err, context.Canceled) || errors.As(err, new(*client.LostError)) {
			s.Errorf("SetValue = %v, want context.Canceled and no *LostError", err)
		}
	})
}

// followHold returns a context that is canceled at the latest when a hold ends.
func followHold(hold context.Context, kind string) (context.Context, context.CancelFunc) {
	switch kind {
	case "done":
		return canceledAfter(0, nil), func() {}
	case "derived":
		return context.WithTimeout(hold, time.Minute)
	case "AfterFunc":
		ctx, cancel := context.WithCancel(context.Background())
		context.AfterFunc(hold, cancel)
		return ctx, cancel
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	go func() {
		select {
		case <-hold.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

func TestReleaseWaitsWithAnyContext(t *testing.T) {
	releases := map[string]func(context.Context, *client.Client, *client.Lease, *client.Lock) error{
		"Release": func(ctx context.Context, _ *client.Client, _ *client.Lease, l *client.Lock) error {
			return l.Release(ctx)
		},
		"ReleaseUnused": func(ctx context.Context, _ *client.Client, _ *client.Lease, l *client.Lock) error {
			return l.ReleaseUnused(ctx)
		},
		"Revoke": func(ctx context.Context, _ *client.Client, lease *client.Lease, _ *client.Lock) error {
			return lease.Revoke(ctx)
		},
		"RevokeOwn": func(ctx context.Context, c *client.Client, lease *client.Lease, _ *client.Lock) error {
			return c.Admin().RevokeOwn(ctx, lease.ID())
		},
		"ReleaseWithOutcome": func(ctx context.Context, c *client.Client, _ *client.Lease, l *client.Lock) error {
			return c.Admin().ReleaseWithOutcome(ctx, l.Name(), l.Token())
		},
	}
	for method, release := range releases {
		for _, kind := range []string{"done", "derived", "AfterFunc", "goroutine"} {
			runDistantScene(t, time.Millisecond, func(s *distantScene) {
				c := s.connect()
				lease, err := c.Grant(s.Context(), time.Minute)
				if err != nil {
					s.Fatal(err)
				}
				l, err := lease.Acquire(s.Context(), "a", client.AtLeast(time.Second))
				if err != nil {
					s.Fatal(err)
				}
				ctx, cancel := followHold(l.Context(), kind)
				defer cancel()
				if err := release(ctx, c, lease, l); err != nil {
					s.Errorf("%s with the context %q = %v", method, kind, err)
				}
				wantHolders(s.T, s.observer, "a", 0)
			})
		}
	}
}

func TestJobCanReleaseWithItsOwnContext(t *testing.T) {
	for runner, run := range jobRunners {
		runDistantScene(t, time.Millisecond, func(s *distantScene) {
			err := run(s.connect(), s.Context(), "a", func(ctx context.Context, l *client.Lock) error {
				ctx, cancel := context.WithTimeout(ctx, time.Minute)
				defer cancel()
				return l.Release(ctx)
			})
			if err != nil {
				s.Errorf("%s = %v", runner, err)
			}
		})
	}
}

func TestOnlyOneLateReleaseWaitsInAnOutage(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		c, done := s.connect(), canceledAfter(0, nil)
		locks := []*client.Lock{acquire(s.T, c, "a"), acquire(s.T, c, "b"), acquire(s.T, c, "c")}
		last := acquire(s.T, c, "last")
		s.proxy.Hold(nettest.ToServer)
		start := time.Now()
		for _, l := range locks {
			if err := l.Release(done); !errors.Is(err, context.Canceled) {
				s.Errorf("Release in an outage = %v, want context.Canceled", err)
			}
		}
		if took := time.Since(start); took != 2*time.Second {
			s.Errorf("three releases took %v, want 2s", took)
		}
		s.proxy.Mend()
		waitUntilFree(s.T, c, "c")
		if err := last.Release(done); err != nil {
			s.Errorf("Release after the outage = %v", err)
		}
	})
}

func TestContextStillLimitsAReleaseInAnOutage(t *testing.T) {
	const soon, late = time.Second / 2, 3 * time.Second
	for _, test := range []struct {
		end         error
		after, want time.Duration
	}{
		{context.Canceled, soon, 2 * time.Second}, {context.Canceled, late, late}, {context.DeadlineExceeded, soon, soon}, {context.DeadlineExceeded, late, late},
	} {
		runDistantScene(t, time.Millisecond, func(s *distantScene) {
			c := s.connect()
			first, second := acquire(s.T, c, "a"), acquire(s.T, c, "b")
			s.proxy.Hold(nettest.ToServer)
			ctx, cancel := context.WithTimeout(s.Context(), test.after)
			defer cancel()
			if test.end == context.Canceled {
				ctx = canceledAfter(test.after, nil)
			}
			start := time.Now()
			if err := first.Release(ctx); !errors.Is(err, test.end) || time.Since(start) != test.want {
				s.Errorf("Release = %v after %v, want %q after %v", err, time.Since(start), test.end, test.want)
			}
			if test.end == context.Canceled {
				second.Release(ctx)
			}
			if took := time.Since(start); took != test.want {
				s.Errorf("both releases took %v, want %v", took, test.want)
			}
			s.proxy.Mend()
			waitUntilFree(s.T, c, "a")
		})
	}
}

func TestSecondCloseWaitsForTheReleases(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		c := s.connect()
		l := acquire(s.T, c, "a")
		var first sync.WaitGroup
		first.Go(func() { c.Close() })
		<-l.Done()
		c.Close()
		wantHolders(s.T, s.observer, "a", 0)
		first.Wait()
	})
}

func TestCommandWithADoneContextDoesNothing(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		c, done := s.connect(), canceledAfter(0, nil)
		l := acquire(s.T, c, "a")
		for method, err := range map[string]error{
			"Break":    c.Admin().Break(done, "a", client.BreakRequest{}),
			"Revoke":   c.Admin().RevokeLease(done, l.LeaseID(), client.RevokeRequest{By: "test"}),
			"Recall":   c.Recall(done, "a", client.RecallRequest{}),
			"SetValue": l.SetValue(done, "v"),
		} {
			if !errors.Is(err, context.Canceled) {
				s.Errorf("%s = %v, want context.Canceled", method, err)
			}
		}
		time.Sleep(time.Second)
		info, err := s.observer.Get(s.Context(), "a")
		_, isRecalled := l.Recall()
		if err != nil || len(info.Holders) != 1 || info.Holders[0].Value() != "" || isRecalled {
			s.Errorf("Get = %+v, %v; want the hold unchanged", info, err)
		}
	})
}

func TestShortDeadlineTellsABusyLockFromAnOutage(t *testing.T) {
	for _, unary := range []bool{false, true} {
		runDistantScene(t, 15*time.Millisecond, func(s *distantScene) {
			c := s.connect(withUnaryIf(unary)...)
			held := acquire(s.T, s.observer, "a")
			wait := func(want, unwanted error) {
				s.Helper()
				ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
				defer cancel()
				start := time.Now()
				_, err := c.Acquire(ctx, "a")
				if !errors.Is(err, want) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, unwanted) {
					s.Errorf("Acquire = %v, want %q at the deadline", err, want)
				}
				if took := time.Since(start); took > 200*time.Millisecond {
					s.Errorf("Acquire took %v, want at most 100ms more than its deadline", took)
				}
			}
			wait(client.ErrNotAcquired, client.ErrUnavailable)

			time.AfterFunc(95*time.Millisecond, func() { held.Release(s.Context()) }) // the grant arrives after the deadline
			wait(client.ErrNotAcquired, client.ErrUnavailable)
			time.Sleep(time.Second)
			wantHolders(s.T, s.observer, "a", 0)

			s.proxy.Hold(nettest.ToServer)
			wait(client.ErrUnavailable, client.ErrNotAcquired)
			s.proxy.Mend()
		})
	}
}

func TestKnownOutageDoesNotExtendADeadline(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		c := s.connect()
		s.proxy.Cut()
		c.Get(s.Context(), "a")
		ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
		defer cancel()
		start := time.Now()
		if _, err := c.Acquire(ctx, "a"); !errors.Is(err, client.ErrUnavailable) || time.Since(start) != 100*time.Millisecond {
			s.Errorf("Acquire = %v after %v, want ErrUnavailable after 100ms", err, time.Since(start))
		}
	})
}

func TestOptionsThatProtectNothingAreRefused(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		c := s.connect()
		ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
		defer cancel()
		lease, err := c.Grant(ctx, time.Minute)
		if err != nil {
			s.Fatal(err)
		}
		acquireWith := func(opts ...client.AcquireOption) error {
			_, err := c.Acquire(ctx, "a", append(opts, client.Wait(0))...)
			return err
		}
		divideWith := func(opt client.DivideOption) error {
			return c.Divide(canceledAfter(0, nil), "group", client.FixedItems(), nil, opt)
		}
		_, grantErr := c.Grant(ctx, time.Minute, client.MaxDoubt(300))
		for _, test := range []struct {
			option string
			err    error
		}{
			{"Limit", acquireWith(client.Limit(0))},
			{"AtLeast", acquireWith(client.AtLeast(300))},
			{"AtMost", acquireWith(client.AtMost(300))},
			{"LockDelay", acquireWith(client.LockDelay(time.Millisecond - 1))},
			{"MaxDoubt", acquireWith(client.MaxDoubt(300))},
			{"MaxDoubt", grantErr},
			{"TTL", acquireWith(client.TTL(time.Hour), client.UnderLeaseID(lease.ID()))},
			{"Within", acquireWith(client.Replace(client.RecallRequest{Within: 30}))},
			{"Within", c.Recall(ctx, "a", client.RecallRequest{Within: 30})},
			{"Settle", divideWith(client.Settle(3))},
			{"RefreshItems", divideWith(client.RefreshItems(5))},
		} {
			if !errors.Is(test.err, client.ErrInvalid) || !strings.Contains(test.err.Error(), test.option) {
				s.Errorf("error = %v, want ErrInvalid that names %s", test.err, test.option)
			}
		}
		if err := acquireWith(client.AtLeast(time.Millisecond), client.LockDelay(time.Millisecond)); err != nil {
			s.Errorf("Acquire with delays of 1ms = %v, want a grant", err)
		}
	})
}

func TestNilItemErrorCallbackKeepsTheDefault(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		calls := 0
		ctx, cancel := context.WithCancel(s.Context())
		defer cancel()
		err := s.connect().Divide(ctx, "group", client.FixedItems("x"), func(context.Context, string, *client.Lock) error {
			if calls++; calls == 2 {
				cancel()
			}
			return errors.New("failed")
		}, client.Settle(0), client.OnItemError(nil))
		if err != context.Canceled {
			s.Errorf("Divide = %v, want context.Canceled", err)
		}
	})
}

func TestLeaderReportsItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startCluster(t))
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		err := c.Elect(ctx, "job", "", func(ctx context.Context, _ *client.Lock) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, context.Canceled) {
			t.Errorf("Elect = %v, want both the deadline and the leader's own error", err)
		}
		h, err := c.History(t.Context(), "job")
		want := &client.Outcome{Detail: "context deadline exceeded"}
		if err != nil || len(h.Entries) != 1 || !reflect.DeepEqual(h.Entries[0].Outcome, want) {
			t.Errorf("History = %+v, %v; want one hold with the outcome %+v", h, err, want)
		}
	})
}
