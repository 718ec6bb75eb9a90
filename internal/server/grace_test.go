package server

import (
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// recovered stops the server and restarts it as a new cluster, which begins in its grace period.
func (r *rig) recovered(t *testing.T) *rig {
	t.Helper()
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	if _, err := Recover(RestoreConfig{Dir: r.config.DataDir, Now: time.Now()}); err != nil {
		t.Fatal(err)
	}
	return start(t, func(c *Config) {
		c.InMemory, c.DataDir = false, r.config.DataDir
		c.Policy, c.Tokens, c.AuditLog = r.config.Policy, r.config.Tokens, r.config.AuditLog
	}).awaitNewestLevel()
}

// TestFreeingLockInGracePeriodRequiresForce checks that freeing an unheld lock during the grace
// period requires the force verb, and is audited.
func TestFreeingLockInGracePeriodRequiresForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startWithPolicy(t, twoRoles, "ann", "op")
		g.rig = g.recovered(t)
		free := func(who string) error {
			_, err := g.locks().ForceRelease(g.as(t, who), &pb.ForceReleaseRequest{Name: "a/1", By: "ticket 1"})
			return err
		}
		acquire := func() error {
			_, err := g.locks().Acquire(g.as(t, "token:ann"), &pb.AcquireRequest{Names: []string{"a/1"}, Mode: pb.Mode_MODE_EXCLUSIVE, Ttl: durationpb.New(time.Minute)})
			return err
		}
		if err := free("token:ann"); status.Code(err) != codes.PermissionDenied {
			t.Errorf("freed without the right to force: %v", err)
		}
		if err := acquire(); status.Code(err) != codes.Aborted || !strings.Contains(err.Error(), "the cluster was restored") {
			t.Errorf("in the grace period: %v", err)
		}
		if err := free("token:op"); err != nil {
			t.Error(err)
		}
		if err := acquire(); err != nil {
			t.Errorf("after it was freed: %v", err)
		}
		text := g.stopAndReadAudit(t)
		for _, want := range []string{
			`"principal":"token:ann","verb":"force","name":"a/1","outcome":"denied"`,
			`"principal":"token:op","verb":"force","name":"a/1","outcome":"done"`,
		} {
			if strings.Count(text, want) != 1 {
				t.Errorf("want %s once in the audit log:\n%s", want, text)
			}
		}
	})
}

// TestOriginalInGracePeriod checks that clients of the original protocol cannot acquire a lock
// until the grace period ends, as if another client held it.
func TestOriginalInGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, durable(filepath.Join(t.TempDir(), "data"))).awaitNewestLevel()
		r.create("k")
		before := r.acquireOriginal("k", 20)
		r = r.recovered(t)
		got := r.acquireOriginal("k", 5)
		if got.GetAcquired() || got.GetClock() <= before.GetClock() {
			t.Errorf("acquired in the grace period: %v, before %v", got, before)
		}
		if k, err := r.original().GetLock(soon(t), &original.Lock{Key: "k"}); err != nil || k.GetAcquired() || k.GetClock() != got.GetClock() {
			t.Errorf("%v %v", k, err)
		}
		// The previous holder is treated as having lost the lock.
		_, err := r.original().ReleaseLock(soon(t), &original.Lock{Key: "k", Clock: before.GetClock()})
		if status.Code(err) != codes.Aborted {
			t.Errorf("the old holder's release: %v", err)
		}
		for range 21 {
			r.clock.Advance(time.Second)
			synctest.Wait()
		}
		if after := r.acquireOriginal("k", 5); !after.GetAcquired() || after.GetClock() != got.GetClock()+1 {
			t.Errorf("after the grace period: %v, in it %v", after, got)
		}
	})
}
