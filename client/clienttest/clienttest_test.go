package clienttest_test

import (
	"fmt"
	"log"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/client/clienttest"
)

// TestStart checks the server on a real network, which programs that dial it directly need.
func TestStart(t *testing.T) { checkLockExpires(t, clienttest.Start(t)) }

func TestStartInBubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { checkLockExpires(t, clienttest.StartInBubble(t)) })
}

func TestLargeLeaseEndsWithoutAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clienttest.StartInBubble(t).Client(t)
		lease, err := c.Grant(t.Context(), time.Minute)
		for i := 0; i < 600 && err == nil; i++ {
			_, err = lease.Acquire(t.Context(), fmt.Sprint("orders/", i))
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := lease.Revoke(t.Context()); err != nil {
			t.Fatal(err)
		}
		if s, err := c.Admin().Status(t.Context()); err != nil || s.Locks != 0 {
			t.Errorf("status = %+v, %v, want no locks", s, err)
		}
	})
}

func TestUnusedServerStopsCleanly(t *testing.T) { clienttest.Start(t) }

func TestStandardLoggerIsUnchanged(t *testing.T) {
	if _, isFile := log.Writer().(*os.File); !isFile || log.Flags() != log.LstdFlags {
		t.Errorf("the standard logger has a %T and the flags %d, want standard error and %d", log.Writer(), log.Flags(), log.LstdFlags)
	}
}

// checkLockExpires checks that a lock survives a cut and expires while renewals are paused.
func checkLockExpires(t *testing.T, s *clienttest.Server) {
	c := s.Client(t)
	lock, err := c.Acquire(t.Context(), "a", client.TTL(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	s.Cut()
	s.Restore()
	if _, err := c.Get(t.Context(), "a"); err != nil {
		t.Error(err)
	}
	if err := lock.Err(); err != nil {
		t.Error(err)
	}
	s.PauseRenewals()
	s.Advance(11 * time.Second)
	<-lock.Done()
	s.ResumeRenewals()
	if lock, err = c.Acquire(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if err := lock.Release(t.Context()); err != nil {
		t.Error(err)
	}
}
