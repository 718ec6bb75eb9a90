package goclient

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock/client"
)

func (s *outageScene) grant(c *client.Client) *client.Lease {
	s.Helper()
	lease, err := c.Grant(s.Context(), 30*time.Second, client.MaxDoubt(5*time.Minute))
	if err != nil {
		s.Fatal(err)
	}
	return lease
}

func (s *outageScene) holdUnder(lease *client.Lease, name string, opts ...client.LeaseAcquireOption) *client.Lock {
	s.Helper()
	l, err := lease.Acquire(s.Context(), name, opts...)
	if err != nil {
		s.Fatal(err)
	}
	return l
}

func TestLeaseInDoubtOutlastsOutage(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		lease := s.grant(s.holder)
		plain, limited, recalled := s.holdUnder(lease, "plain"), s.holdUnder(lease, "limited", client.AtMost(2*time.Minute)), s.holdUnder(lease, "recalled")
		if err := s.operator.Recall(s.Context(), "recalled", client.RecallRequest{Within: time.Hour}); err != nil {
			s.Fatal(err)
		}
		time.Sleep(time.Second)
		stopped := time.Now()
		s.stopServer()
		wantLossAfter(s.T, limited, client.CauseUnreachable, stopped, 24*time.Second)
		wantLossAfter(s.T, recalled, client.CauseUnreachable, stopped, 24*time.Second)
		time.Sleep(4 * time.Minute)
		wantDoubt(s.T, plain)
		if err := lease.Err(); !errors.Is(err, client.ErrInDoubt) || lease.Remaining() != 0 {
			s.Errorf("the lease has Err = %v and Remaining = %v, want it in doubt", err, lease.Remaining())
		}
		acquired := make(chan error, 1)
		go func() {
			_, err := lease.Acquire(s.Context(), "later")
			acquired <- err
		}()
		time.Sleep(time.Second)
		s.startServer()
		time.Sleep(time.Minute)
		if err := errors.Join(lease.Err(), plain.Err(), <-acquired); err != nil {
			s.Errorf("after the outage: %v", err)
		}
		waitUntilFree(s.T, s.operator, "limited")
		stopped = time.Now()
		s.stopServer()
		<-plain.Done()
		if took := time.Since(stopped); took < 5*time.Minute || took > 5*time.Minute+25*time.Second {
			s.Errorf("the lock was lost after %v, want the deadline plus MaxDoubt", took)
		}
	})
}

// TestLeaseInDoubtLearnsOfEveryBreak breaks more locks than a renewal lists.
func TestLeaseInDoubtLearnsOfEveryBreak(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		lease := s.grant(s.holder)
		var locks []*client.Lock
		for i := range 80 {
			locks = append(locks, s.holdUnder(lease, fmt.Sprint(i)))
		}
		s.route.move("")
		s.stopServer()
		time.Sleep(time.Minute)
		s.startServer()
		for _, l := range locks[1:] {
			if err := s.operator.Admin().ForceRelease(s.Context(), l.Name(), 0, "operator"); err != nil {
				s.Fatal(err)
			}
		}
		s.route.move(s.address)
		for i, l := range locks {
			if err := l.WaitHeld(s.Context()); (err == nil) != (i == 0) {
				s.Errorf("lock %d: WaitHeld = %v, want only the first to be held", i, err)
			}
		}
	})
}

func TestLeaseInDoubtIsResolvedByIdentity(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		lockState(s.T, s.operator, "job") // the cluster gets its ID once it has a leader
		s.stopServer()
		backup := s.TempDir()
		if err := os.CopyFS(backup, os.DirFS(s.dir)); err != nil {
			s.Fatal(err)
		}
		s.startServer()
		old := s.holdUnder(s.grant(s.holder), "job")
		s.route.move("")
		s.stopServer()
		time.Sleep(time.Minute)
		s.dir = backup
		s.startServer()
		successor := s.holdUnder(s.grant(s.operator), "job")
		if successor.LeaseID() != old.LeaseID() || successor.Token() != old.Token() {
			s.Fatalf("the successor has lease %d and token %d, want %d and %d", successor.LeaseID(), successor.Token(), old.LeaseID(), old.Token())
		}
		s.route.move(s.address)
		if err := old.WaitHeld(s.Context()); err == nil || !strings.Contains(err.Error(), "old copy") {
			s.Errorf("WaitHeld = %v, want a loss that names an old copy", err)
		}
		old.Release(s.Context())
		time.Sleep(5 * time.Second)
		if status, err := s.operator.Admin().Status(s.Context()); err != nil || status.Leases != 1 || successor.Err() != nil {
			s.Errorf("leases = %d, %v, and the successor has Err = %v; want only its lease, with its lock", status.Leases, err, successor.Err())
		}
	})
}

func TestGrantRejectsOptionsOfImplicitLeases(t *testing.T) {
	runOutageScene(t, func(s *outageScene) {
		for _, opt := range []client.GrantOption{client.TTL(time.Second), client.NoRenew(), client.UnderLeaseID(1), client.OnRenew(func(time.Time) {})} {
			if _, err := s.holder.Grant(s.Context(), time.Minute, opt); !errors.Is(err, client.ErrInvalid) {
				s.Errorf("Grant = %v, want ErrInvalid", err)
			}
		}
		if _, err := s.holder.Admin().Grant(s.Context(), time.Minute, client.MaxDoubt(time.Minute)); !errors.Is(err, client.ErrInvalid) {
			s.Errorf("Admin.Grant with MaxDoubt = %v, want ErrInvalid", err)
		}
	})
}
