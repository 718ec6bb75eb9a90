package goclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

// lapseScene has a lease whose client can lose its token, and an observer that keeps its own.
type lapseScene struct {
	*tokenServer
	observer *client.Client
	lease    *client.Lease
}

func runLapseScene(t *testing.T, unary bool, fn func(t *testing.T, s lapseScene)) {
	synctest.Test(t, func(t *testing.T) {
		g := startTokenServer(t)
		g.acceptTokens("old", "observer")
		lease, err := g.client(withUnaryIf(unary)...).Grant(t.Context(), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		fn(t, lapseScene{g, clientOf(t, g.endpoint, client.WithBearerToken("observer")), lease})
	})
}

func (s lapseScene) acquire(name string, opts ...client.LeaseAcquireOption) *client.Lock {
	l, err := s.lease.Acquire(s.t.Context(), name, opts...)
	if err != nil {
		s.t.Fatal(err)
	}
	return l
}

func (s lapseScene) revokeToken() {
	s.acceptTokens("observer")
	time.Sleep(5 * time.Second)
}

// replaceToken lets several retries fail first.
func (s lapseScene) replaceToken() {
	time.Sleep(5 * time.Second)
	s.acceptTokens("newer", "observer")
	s.setClientToken("newer")
	time.Sleep(time.Second)
}

func TestReleaseOutlastsARejectedToken(t *testing.T) {
	for method, release := range map[string]func(context.Context, *client.Lease, *client.Lock) error{
		"Release":       func(ctx context.Context, _ *client.Lease, l *client.Lock) error { return l.Release(ctx) },
		"ReleaseUnused": func(ctx context.Context, _ *client.Lease, l *client.Lock) error { return l.ReleaseUnused(ctx) },
		"Revoke":        func(ctx context.Context, lease *client.Lease, _ *client.Lock) error { return lease.Revoke(ctx) },
	} {
		for _, unary := range []bool{false, true} {
			runLapseScene(t, unary, func(t *testing.T, s lapseScene) {
				l := s.acquire("a", client.AtLeast(time.Second))
				s.revokeToken()
				if err := release(t.Context(), s.lease, l); !errors.Is(err, client.ErrUnauthenticated) {
					t.Errorf("%s = %v, want ErrUnauthenticated", method, err)
				}
				s.replaceToken()
				wantHolders(t, s.observer, "a", 0)
			})
		}
	}
}

func TestReleaseOutlastsAnotherPrincipalsToken(t *testing.T) {
	runDistantScene(t, time.Millisecond, func(s *distantScene) {
		mended := time.Now().Add(5 * time.Second)
		stranger := tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetRelease().GetName() == "a" && time.Now().Before(mended) {
				return failure(codes.PermissionDenied, reason.NotOwner)
			}
			return nil
		}}
		lease, err := s.connect(stranger.option()).Grant(s.Context(), time.Hour)
		if err != nil {
			s.Fatal(err)
		}
		l, err := lease.Acquire(s.Context(), "a")
		if err != nil {
			s.Fatal(err)
		}
		if err := l.Release(s.Context()); !errors.Is(err, client.ErrDenied) {
			s.Errorf("Release = %v, want ErrDenied", err)
		}
		time.Sleep(6 * time.Second)
		wantHolders(s.T, s.observer, "a", 0)
	})
}

func TestHandoverOutlastsARejectedToken(t *testing.T) {
	runLapseScene(t, false, func(t *testing.T, s lapseScene) {
		l := s.acquire("a")
		for waiters := range 2 {
			go s.observer.Acquire(t.Context(), "a", client.TTL(time.Hour))
			waitForWaiters(t, s.observer, "a", waiters+1)
		}
		before, _ := s.observer.Get(t.Context(), "a")
		second := before.Waiters[1].LeaseID
		s.revokeToken()
		l.HandOver(t.Context(), second)
		s.replaceToken()
		if after, err := s.observer.Get(t.Context(), "a"); err != nil || len(after.Holders) != 1 || after.Holders[0].LeaseID != second {
			t.Errorf("Get = %+v, %v; want lease %d to hold the lock", after, err, second)
		}
	})
}

func TestWaitThatMeetsARejectedTokenIsAbandoned(t *testing.T) {
	runLapseScene(t, false, func(t *testing.T, s lapseScene) {
		held := acquire(t, s.observer, "a", client.TTL(time.Hour))
		ended := make(chan error, 1)
		go func() {
			_, err := s.lease.Acquire(t.Context(), "a")
			ended <- err
		}()
		waitForWaiters(t, s.observer, "a", 1)
		s.revokeToken()
		s.lease.TryAcquire(t.Context(), "b") // makes the server check the stream's token
		if err := <-ended; !errors.Is(err, client.ErrUnauthenticated) {
			t.Errorf("Acquire = %v, want ErrUnauthenticated", err)
		}
		s.replaceToken()
		held.Release(t.Context())
		if info, err := s.observer.Get(t.Context(), "a"); err != nil || len(info.Holders)+info.WaiterCount != 0 {
			t.Errorf("Get = %+v, %v; want no holder and no waiter", info, err)
		}
	})
}
