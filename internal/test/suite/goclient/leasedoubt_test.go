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
		if _, err := lease.Acquire(s.Context(), "later"); !errors.Is(err, client.ErrInDoubt) {
			s.Errorf("Acquire = %v, want ErrInDoubt", err)
		}
		s.startServer()
		time.Sleep(time.Minute)
		if err := errors.Join(lease.Err(), plain.Err()); err != nil {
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
			if err := s.operator.Admin().Break(s.Context(), l.Name(), client.BreakRequest{By: "operator"}); err != nil {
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

// TestLeaseInDoubtIsResolvedByIdentity starts the server from a copy of its data that is older than a lock, and gives
// the lock's token to a successor. The copy either has both leases, or the successor also gets the lease's ID.
func TestLeaseInDoubtIsResolvedByIdentity(t *testing.T) {
	for name, c := range map[string]struct{ copyHasLeases, revokes bool }{"same token": {true, false}, "same lease": {}, "revocation": {false, true}} {
		runOutageScene(t, func(s *outageScene) {
			lockState(s.T, s.operator, "job") // the cluster gets its ID once it has a leader
			var mine, theirs *client.Lease
			if c.copyHasLeases {
				mine, theirs = s.grant(s.holder), s.grant(s.operator)
			}
			s.stopServer()
			backup := s.TempDir()
			if err := os.CopyFS(backup, os.DirFS(s.dir)); err != nil {
				s.Fatal(err)
			}
			s.startServer()
			if mine == nil {
				mine = s.grant(s.holder)
			}
			old := s.holdUnder(mine, "job")
			s.route.move("")
			s.stopServer()
			time.Sleep(time.Minute)
			s.dir = backup
			s.startServer()
			time.Sleep(5 * time.Second)
			if theirs == nil {
				theirs = s.grant(s.operator)
			}
			successor := s.holdUnder(theirs, "job")
			if (theirs.ID() == mine.ID()) == c.copyHasLeases || successor.Token() != old.Token() {
				s.Fatalf("%s: the successor has lease %d and token %d, and the old lock %d and %d", name, theirs.ID(), successor.Token(), mine.ID(), old.Token())
			}
			s.route.move(s.address)
			resolve := old.WaitHeld
			if c.revokes {
				resolve = mine.Revoke
			}
			if err := resolve(s.Context()); err == nil || !strings.Contains(err.Error(), "old copy") {
				s.Errorf("%s: error = %v, want a loss that names an old copy", name, err)
			}
			old.Release(s.Context())
			time.Sleep(5 * time.Second)
			status, err := s.operator.Admin().Status(s.Context())
			if err != nil || (status.Leases == 2) != c.copyHasLeases || successor.Err() != nil {
				s.Errorf("%s: leases = %d, %v, and the successor has Err = %v; want no new lease, and its lock held", name, status.Leases, err, successor.Err())
			}
		})
	}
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
