package goclient

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/internal/test/kit/memnet"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// outageScene has a durable server that can be stopped, and a holder whose route to it can be cut.
// Locks have the default TTL of 30 s, so their deadline is 25 s after the grant.
type outageScene struct {
	*testing.T
	address, dir     string
	stopServer       func()
	route            movableAddress
	holder, operator *client.Client
}

func runOutageScene(t *testing.T, fn func(s *outageScene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &outageScene{T: t, address: memnet.Address(), dir: t.TempDir()}
		s.startServer()
		s.route.move(s.address)
		s.holder, s.operator = s.route.client(t, client.WithOnWarning(func(client.Warning) {})), clientOf(t, s.address)
		fn(s)
	})
}

func (s *outageScene) startServer() { s.stopServer = serveAt(s.T, s.address, s.dir) }

func (s *outageScene) hold(opts ...client.AcquireOption) *client.Lock {
	s.Helper()
	return acquire(s.T, s.holder, "job", append(opts, client.MaxDoubt(5*time.Minute))...)
}

func wantDoubt(t *testing.T, l *client.Lock) {
	t.Helper()
	if err := l.Err(); !errors.Is(err, client.ErrInDoubt) || l.Remaining() != 0 || l.Context().Err() != nil {
		t.Fatalf("Err = %v, Remaining = %v, context error = %v; want a lock in doubt", err, l.Remaining(), l.Context().Err())
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := l.WaitHeld(ctx); !errors.Is(err, client.ErrInDoubt) || !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("WaitHeld = %v, want it to block", err)
	}
}

// wantLossAfter checks that a lock's context is canceled with a cause, about d after start.
func wantLossAfter(t *testing.T, l *client.Lock, cause client.Cause, start time.Time, d time.Duration) {
	t.Helper()
	select {
	case <-l.Done():
	case <-time.After(time.Hour):
	}
	lost, ok := errors.AsType[*client.LostError](l.WaitHeld(t.Context()))
	if took := time.Since(start); !ok || lost.Cause != cause || (took-d).Abs() > 2*time.Second {
		t.Fatalf("loss = %v after %v, want cause %s after %v", lost, took, cause, d)
	}
}

func TestLockInDoubtOutlastsOutages(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		l := s.hold()
		for range 2 { // each outage has the whole allowance
			s.stopServer()
			time.Sleep(10 * time.Second)
			if err := l.WaitHeld(s.Context()); err != nil {
				s.Fatalf("WaitHeld before the deadline = %v, want nil", err)
			}
			time.Sleep(4 * time.Minute)
			wantDoubt(s.T, l.Share())
			s.startServer()
			restarted := time.Now()
			if err := l.WaitHeld(s.Context()); err != nil || time.Since(restarted) > 5*time.Second {
				s.Fatalf("WaitHeld = %v after %v, want nil soon after the restart", err, time.Since(restarted))
			}
			time.Sleep(time.Minute)
		}
		if tokens, _ := lockState(s.T, s.operator, "job"); len(tokens) != 1 || tokens[0] != uint64(l.Token()) || l.Err() != nil {
			s.Errorf("the server has tokens %v and Err = %v, want token %d to be held", tokens, l.Err(), l.Token())
		}
	})
}

func TestDoubtEndsInLoss(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(s *outageScene) (address string)
		cause     client.Cause
	}{
		"a successor": {func(s *outageScene) string {
			began := time.Now()
			acquire(s.T, s.operator, "job")
			if took := time.Since(began); took > 31*time.Second {
				s.Errorf("the successor waited %v, want one TTL", took)
			}
			return s.address
		}, client.CauseExpired},
		"a break": {func(s *outageScene) string {
			if err := s.operator.Admin().Break(s.Context(), "job", client.BreakRequest{By: "operator"}); err != nil {
				s.Fatal(err)
			}
			return s.address
		}, client.CauseForceReleased},
		"another cluster with the same lease ID and token": {func(s *outageScene) string {
			other := startCluster(s.T)
			acquire(s.T, clientOf(s.T, other), "job")
			return other
		}, client.CauseExpired},
	} {
		t.Run(name, func(t *testing.T) {
			runOutageScene(t, func(s *outageScene) {
				l := s.hold()
				s.route.move("")
				address := c.meanwhile(s)
				time.Sleep(time.Minute)
				wantDoubt(s.T, l)
				s.route.move(address)
				lost, ok := errors.AsType[*client.LostError](l.WaitHeld(s.Context()))
				if !ok || lost.Cause != c.cause || l.Context().Err() == nil {
					s.Errorf("WaitHeld = %v, want a loss with cause %s and a canceled context", l.Err(), c.cause)
				}
			})
		})
	}
}

func TestDoubtIsLimited(t *testing.T) {
	t.Run("by MaxDoubt", func(t *testing.T) {
		runOutageScene(t, func(s *outageScene) {
			l, granted := s.hold(), time.Now()
			s.stopServer()
			wantLossAfter(s.T, l, client.CauseUnreachable, granted, 25*time.Second+5*time.Minute)
		})
	})
	t.Run("by a recall", func(t *testing.T) {
		runOutageScene(t, func(s *outageScene) {
			l, granted := s.hold(), time.Now()
			if err := s.operator.Recall(s.Context(), "job", client.RecallRequest{Within: time.Hour}); err != nil {
				s.Fatal(err)
			}
			<-l.Recalled()
			s.stopServer()
			wantLossAfter(s.T, l, client.CauseUnreachable, granted, 25*time.Second)
		})
	})
	for name, outage := range map[string]time.Duration{"by the maximum hold time": time.Hour, "by the maximum hold time after the outage": time.Minute} {
		t.Run(name, func(t *testing.T) {
			runOutageScene(t, func(s *outageScene) {
				l, granted := s.hold(client.AtMost(3*time.Minute)), time.Now()
				time.Sleep(15 * time.Second)
				s.stopServer()
				if outage < time.Hour {
					time.Sleep(outage)
					s.startServer()
				}
				wantLossAfter(s.T, l, client.CauseOverdue, granted, 3*time.Minute)
			})
		})
	}
}

// TestOldResponseDoesNotEndDoubt suspends the holder while a renewal's response is on its way.
func TestOldResponseDoesNotEndDoubt(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		l := acquire(s.T, s.holder, "job", client.TTL(lateTTL), client.MaxDoubt(time.Hour))
		deliver := s.withhold(keepAliveMethod)
		time.Sleep(lateTTL/3 + time.Millisecond)
		s.withhold(keepAliveMethod) // the next renewal would be a fresh one
		s.machine.slept.Add(int64(lateTTL))
		deliver()
		wantDoubt(s.T, l)
	})
}

// TestRecalledRetryIsNeverInDoubt lets a retry find a recalled hold. Only its shortened TTL shows the recall.
func TestRecalledRetryIsNeverInDoubt(t *testing.T) {
	runLateScene(t, func(s *lateScene) {
		s.fail(acquireMethod, codes.Unavailable)
		acquireJob := func() (*client.Lock, error) {
			return s.holder.Acquire(s.Context(), "job", client.TTL(lateTTL), client.MaxDoubt(time.Hour))
		}
		l, err := s.acquireLate(acquireJob, func() {
			if err := s.operator.Recall(s.Context(), "job", client.RecallRequest{}); err != nil {
				s.Error(err)
			}
			time.Sleep(lateTTL / 2)
			s.fail(acquireMethod, codes.OK)
		})
		if err != nil {
			s.Fatal(err)
		}
		s.fail(keepAliveMethod, codes.Unavailable)
		time.Sleep(lateTTL)
		if _, lost := errors.AsType[*client.LostError](l.Err()); !lost {
			s.Errorf("Err = %v, want a loss", l.Err())
		}
	})
}

func TestDoReportsUnresolvedDoubt(t *testing.T) {
	for _, serverReturns := range []bool{false, true} {
		runOutageScene(t, func(s *outageScene) {
			err := s.holder.Do(s.Context(), "job", func(ctx context.Context, l *client.Lock) error {
				s.stopServer()
				time.Sleep(time.Minute)
				wantDoubt(s.T, l)
				if serverReturns {
					s.startServer()
				}
				return ctx.Err()
			}, client.MaxDoubt(time.Hour))
			if serverReturns && err != nil {
				s.Errorf("Do = %v, want nil, because the release found the hold", err)
			}
			if !serverReturns && !errors.Is(err, client.ErrInDoubt) {
				s.Errorf("Do = %v, want ErrInDoubt", err)
			}
		})
	}
}

func TestMaxDoubtIsValidated(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		for i, opts := range [][]client.AcquireOption{
			{client.MaxDoubt(-1)},
			{client.MaxDoubt(366 * 24 * time.Hour)},
			{client.MaxDoubt(time.Minute), client.NoRenew()},
			{client.MaxDoubt(time.Minute), client.UnderLeaseID(1)},
		} {
			if _, err := s.holder.Acquire(s.Context(), "job", opts...); !errors.Is(err, client.ErrInvalid) {
				s.Errorf("case %d: Acquire = %v, want ErrInvalid", i, err)
			}
		}
	})
}

func TestWaitHeldEndsWithItsOwnHandle(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		l := s.hold()
		handle := l.Share()
		s.stopServer()
		time.Sleep(time.Minute)
		time.AfterFunc(time.Second, func() { _ = handle.Release(s.Context()) })
		ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
		defer cancel()
		if err := handle.WaitHeld(ctx); !errors.Is(err, client.ErrReleased) {
			s.Errorf("WaitHeld = %v, want ErrReleased", err)
		}
		wantDoubt(s.T, l)
	})
}

// TestDoReportsDoubtOfSharedLock checks the case in which Do sends no release, because another handle remains.
func TestDoReportsDoubtOfSharedLock(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		err := s.holder.Do(s.Context(), "job", func(_ context.Context, l *client.Lock) error {
			l.Share()
			s.stopServer()
			time.Sleep(time.Minute)
			return nil
		}, client.MaxDoubt(time.Hour))
		if !errors.Is(err, client.ErrInDoubt) {
			s.Errorf("Do = %v, want ErrInDoubt", err)
		}
	})
}

// returnFromOldCopy puts a lock in doubt, and starts the server from a copy of its data that is older than
// that lock. It returns the lock, and its successor with the same lease ID and token.
func returnFromOldCopy(s *outageScene) (old, successor *client.Lock) {
	lockState(s.T, s.operator, "job") // the cluster gets its ID once it has a leader
	s.stopServer()
	backup := s.TempDir()
	if err := os.CopyFS(backup, os.DirFS(s.dir)); err != nil {
		s.Fatal(err)
	}
	s.startServer()
	old = s.hold()
	s.route.move("")
	s.stopServer()
	time.Sleep(time.Minute)
	s.dir = backup
	s.startServer()
	successor = acquire(s.T, s.operator, "job")
	if successor.LeaseID() != old.LeaseID() || successor.Token() != old.Token() {
		s.Fatalf("the successor has lease %d and token %d, want %d and %d", successor.LeaseID(), successor.Token(), old.LeaseID(), old.Token())
	}
	s.route.move(s.address)
	return old, successor
}

func TestDoubtIsResolvedByIdentity(t *testing.T) {
	for name, resolve := range map[string]func(*client.Lock, context.Context) error{"renewal": (*client.Lock).WaitHeld, "release": (*client.Lock).Release} {
		runOutageScene(t, func(s *outageScene) {
			old, successor := returnFromOldCopy(s)
			if err, ok := errors.AsType[*client.LostError](resolve(old, s.Context())); !ok || !strings.Contains(err.Error(), "old copy") {
				s.Errorf("%s: error = %v, want a loss that names an old copy", name, err)
			}
			time.Sleep(time.Minute)
			if err := successor.Err(); err != nil {
				s.Errorf("%s: the successor: %v", name, err)
			}
		})
	}
}

// TestUnansweredReleaseInDoubtFreesLock checks that the lock does not have to expire once the server is back.
func TestUnansweredReleaseInDoubtFreesLock(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		l := s.hold()
		s.stopServer()
		time.Sleep(time.Minute)
		if err := l.Release(s.Context()); !errors.Is(err, client.ErrUnavailable) {
			s.Errorf("Release = %v, want ErrUnavailable", err)
		}
		s.startServer()
		time.Sleep(5 * time.Second)
		if tokens, _ := lockState(s.T, s.operator, "job"); len(tokens) != 0 {
			s.Errorf("the server has tokens %v, want none", tokens)
		}
	})
}

func TestElectResolvesDoubt(t *testing.T) {
	for name, row := range map[string]struct {
		afterOutage func(s *outageScene)
		terms       int
		want        error
	}{
		"no server":   {func(*outageScene) {}, 1, client.ErrInDoubt},
		"still held":  {func(s *outageScene) { s.startServer() }, 1, nil},
		"another led": {(*outageScene).letAnotherLead, 2, nil},
	} {
		runOutageScene(t, func(s *outageScene) {
			terms := 0
			err := s.holder.Elect(s.Context(), "job", "a", func(ctx context.Context, l *client.Lock) error {
				terms++
				if terms == 1 {
					s.stopServer()
					time.Sleep(time.Minute)
					wantDoubt(s.T, l)
					row.afterOutage(s)
				}
				return nil
			}, client.MaxDoubt(time.Hour))
			if !errors.Is(err, row.want) || terms != row.terms {
				s.Errorf("%s: Elect = %v after %d terms, want %v after %d", name, err, terms, row.want, row.terms)
			}
		})
	}
}

func (s *outageScene) letAnotherLead() {
	s.route.move("")
	s.startServer()
	if err := s.operator.Elect(s.Context(), "job", "b", func(context.Context, *client.Lock) error { return nil }); err != nil {
		s.Fatal(err)
	}
	s.route.move(s.address)
}

// TestReleaseOutlastsDoubtOfItsLease loses a release for so long that the client stops renewing. The lease survives
// all the same, because the server goes down.
func TestReleaseOutlastsDoubtOfItsLease(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		var isRepaired atomic.Bool
		c := s.route.client(s.T, client.WithOnWarning(func(client.Warning) {}), (&tap{out: func(op *pb.Operation) *pb.Answer {
			if op.GetRelease() != nil && !isRepaired.Load() {
				return dropOperation
			}
			return nil
		}}).option())
		lease, err := c.Grant(s.Context(), 30*time.Second, client.MaxDoubt(5*time.Minute))
		if err != nil {
			s.Fatal(err)
		}
		l, err := lease.Acquire(s.Context(), "job")
		if err != nil {
			s.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		l.Release(ctx)
		time.Sleep(45 * time.Second)
		s.stopServer()
		time.Sleep(time.Minute)
		isRepaired.Store(true)
		s.startServer()
		time.Sleep(time.Minute)
		if tokens, _ := lockState(s.T, s.operator, "job"); len(tokens) != 0 {
			s.Errorf("the released lock is still held with the tokens %v", tokens)
		}
	})
}
