package api

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// checkMessage checks an error's code and exact message.
func checkMessage(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if s := status.Convert(err); s.Code() != code || s.Message() != text {
		t.Errorf("got %v %q, want %v %q", s.Code(), s.Message(), code, text)
	}
}

func acquireOriginal(r *rig.Server, key string, seconds int64) *original.Lock {
	r.T.Helper()
	k, err := r.Original().AcquireLock(rig.Soon(r.T), &original.AcquireLockRequest{Key: key, ExpiresInSeconds: seconds})
	if err != nil {
		r.T.Fatalf("acquire %s: %v", key, err)
	}
	return k
}

func createLock(r *rig.Server, key string) {
	r.T.Helper()
	if _, err := r.Original().CreateLock(rig.Soon(r.T), &original.Lock{Key: key}); err != nil {
		r.T.Fatalf("create %s: %v", key, err)
	}
}

// checkOriginalLock checks a lock as clients of the original protocol see it.
func checkOriginalLock(r *rig.Server, key string, acquired bool, clock int64, expires time.Time) {
	r.T.Helper()
	got, err := r.Original().GetLock(rig.Soon(r.T), &original.Lock{Key: key})
	if err != nil {
		r.T.Fatalf("get %s: %v", key, err)
	}
	checkLockFields(r, got, key, acquired, clock, expires)
}

func checkLockFields(r *rig.Server, got *original.Lock, key string, acquired bool, clock int64, expires time.Time) {
	r.T.Helper()
	if got.GetKey() != key || got.GetAcquired() != acquired || got.GetClock() != clock || got.GetExpiresAt() == nil || !got.GetExpiresAt().AsTime().Equal(expires) {
		r.T.Errorf("%v, want %s acquired=%v clock=%d expires_at=%v", got, key, acquired, clock, expires.UTC())
	}
}

var epoch = time.Unix(0, 0)

func TestOriginalLockFromCreationToDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		o, ctx := r.Original(), rig.Soon(t)
		missing := func(err error) { t.Helper(); checkMessage(t, err, codes.NotFound, "A lock with key k does not exist") }
		_, err := o.GetLock(ctx, &original.Lock{Key: "k"})
		missing(err)
		_, err = o.AcquireLock(ctx, &original.AcquireLockRequest{Key: "k"})
		missing(err)
		_, err = o.ReleaseLock(ctx, &original.Lock{Key: "k"})
		missing(err)
		_, err = o.DeleteLock(ctx, &original.Lock{Key: "k"})
		missing(err)

		createLock(r, "k")
		_, err = o.CreateLock(ctx, &original.Lock{Key: "k"})
		checkMessage(t, err, codes.AlreadyExists, "A lock with key k already exists")
		checkOriginalLock(r, "k", false, 0, epoch)

		// A free lock gets the next clock value, and a default of 60 seconds.
		minute := r.Clock.Now().Add(time.Minute)
		checkLockFields(r, acquireOriginal(r, "k", 0), "k", true, 1, minute)
		checkOriginalLock(r, "k", true, 1, minute)
		// Acquiring a held lock never blocks, and returns the holder's clock and expiry.
		r.Clock.Advance(time.Second)
		checkLockFields(r, acquireOriginal(r, "k", 5), "k", false, 1, minute)

		_, err = o.ReleaseLock(ctx, &original.Lock{Key: "k", Clock: 7})
		checkMessage(t, err, codes.Aborted, "Could not release lock: Tried to release lock at clock 1, but given clock 7. Perhaps client is out of sync?")
		_, err = o.ReleaseLock(ctx, &original.Lock{Key: "k", Clock: -1})
		checkMessage(t, err, codes.Aborted, "Could not release lock: Tried to release lock at clock 1, but given clock -1. Perhaps client is out of sync?")
		checkOriginalLock(r, "k", true, 1, minute)
		for range 2 { // releasing twice succeeds
			if _, err := o.ReleaseLock(ctx, &original.Lock{Key: "k", Clock: 1}); err != nil {
				t.Fatal(err)
			}
			if got, err := o.GetLock(ctx, &original.Lock{Key: "k"}); err != nil || got.GetAcquired() || got.GetClock() != 1 {
				t.Errorf("after the release: %v, %v", got, err)
			}
		}

		// An expired lock is free for the next client, and the old holder's release still succeeds.
		w := r.Watch("k", 0)
		soonOver := r.Clock.Now().Add(5 * time.Second)
		checkLockFields(r, acquireOriginal(r, "k", 5), "k", true, 2, soonOver)
		r.Clock.Advance(5*time.Second + 10*time.Millisecond)
		w.Await(pb.Event_KIND_ENDED)
		if got, err := o.GetLock(ctx, &original.Lock{Key: "k"}); err != nil || got.GetAcquired() || got.GetClock() != 2 {
			t.Errorf("after it expired: %v, %v", got, err)
		}
		if _, err := o.ReleaseLock(ctx, &original.Lock{Key: "k", Clock: 2}); err != nil {
			t.Errorf("release after expiry: %v", err)
		}
		checkLockFields(r, acquireOriginal(r, "k", 5), "k", true, 3, r.Clock.Now().Add(5*time.Second))
		_, err = o.ReleaseLock(ctx, &original.Lock{Key: "k", Clock: 2})
		checkMessage(t, err, codes.Aborted, "Could not release lock: Tried to release lock at clock 3, but given clock 2. Perhaps client is out of sync?")

		// Deleting a held lock resets its clock.
		if _, err := o.DeleteLock(ctx, &original.Lock{Key: "k"}); err != nil {
			t.Fatal(err)
		}
		_, err = o.GetLock(ctx, &original.Lock{Key: "k"})
		missing(err)
		createLock(r, "k")
		checkOriginalLock(r, "k", false, 0, epoch)
		checkLockFields(r, acquireOriginal(r, "k", 5), "k", true, 1, r.Clock.Now().Add(5*time.Second))
	})
}

func TestOriginalRejectsInvalidArguments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		o, ctx := r.Original(), rig.Soon(t)
		createLock(r, "k")
		_, err := o.CreateLock(ctx, &original.Lock{})
		if p := rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT"); p.GetField() != "key" {
			t.Errorf("field %q", p.GetField())
		}
		for _, seconds := range []int64{100*365*24*3600 + 1, math.MaxInt64, math.MinInt64} {
			_, err = o.AcquireLock(ctx, &original.AcquireLockRequest{Key: "k", ExpiresInSeconds: seconds})
			if p := rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT"); p.GetField() != "expires_in_seconds" {
				t.Errorf("%d seconds: field %q", seconds, p.GetField())
			}
		}
		checkOriginalLock(r, "k", false, 0, epoch)
	})
}

// TestOriginalListsOnlyDeclaredLocks checks that ListLocks returns the locks created through the
// original protocol, in creation order, and none that only native clients use.
func TestOriginalListsOnlyDeclaredLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		const count = 2500                     // more than a page
		for n := count - 100; n < count; n++ { // creation order differs from name order
			createLock(r, fmt.Sprintf("k%05d", n))
		}
		var group errgroup.Group
		for part := range 10 {
			group.Go(func() error {
				for n := part; n < count-100; n += 10 {
					if _, err := r.Original().CreateLock(rig.Soon(t), &original.Lock{Key: fmt.Sprintf("k%05d", n)}); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err := group.Wait(); err != nil {
			t.Fatal(err)
		}
		r.Acquire("k00000-ours", time.Hour)
		acquireOriginal(r, "k00007", 30)
		list, err := r.Original().ListLocks(rig.Soon(t), &original.EmptyRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if len(list.GetLocks()) != count {
			t.Fatalf("%d locks", len(list.GetLocks()))
		}
		seen := make(map[string]bool)
		for n, k := range list.GetLocks() {
			if want := fmt.Sprintf("k%05d", count-100+n); n < 100 && k.GetKey() != want || k.GetAcquired() != (k.GetKey() == "k00007") || seen[k.GetKey()] {
				t.Fatalf("position %d has %v", n, k)
			}
			seen[k.GetKey()] = true
		}
	})
}

// TestOriginalAndNativeClientsExcludeEachOther checks that both protocols share one state machine.
func TestOriginalAndNativeClientsExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		createLock(r, "k")
		theirs := acquireOriginal(r, "k", 30)
		_, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"k"}, Ttl: rig.Span(time.Minute)})
		rig.CheckError(t, err, codes.Aborted, "LOCK_HELD")
		k := r.Get("k")
		if !k.GetDeclared() || k.GetClock() != 1 || len(k.GetHolders()) != 1 || k.GetHolders()[0].GetToken() == 0 {
			t.Errorf("native clients see %v", k)
		}
		ours := r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"k"}, Ttl: rig.Span(time.Minute), WaitForever: true})
		if _, err := r.Original().ReleaseLock(ctx, &original.Lock{Key: "k", Clock: theirs.GetClock()}); err != nil {
			t.Fatal(err)
		}
		a := <-ours
		if a.Err != nil || a.Grant.GetToken() <= k.GetHolders()[0].GetToken() {
			t.Fatalf("the native waiter got %v", a)
		}
		// Every grant advances the clock, regardless of the protocol.
		checkLockFields(r, acquireOriginal(r, "k", 30), "k", false, 2, r.Clock.Now().Add(time.Minute))
		// DeleteLock ends the native hold, and is reported as the cause.
		if _, err := r.Original().DeleteLock(ctx, &original.Lock{Key: "k"}); err != nil {
			t.Fatal(err)
		}
		_, err = r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "k", Token: a.Grant.GetToken(), LeaseId: a.Grant.GetLeaseId()})
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD"); p.GetCause() != pb.EndCause_END_CAUSE_UNDECLARED {
			t.Errorf("problem: %v", p)
		}
		// A lock that only native clients use does not exist in the original protocol.
		r.Acquire("mine", time.Minute)
		_, err = r.Original().GetLock(ctx, &original.Lock{Key: "mine"})
		checkMessage(t, err, codes.NotFound, "A lock with key mine does not exist")
		_, err = r.Original().AcquireLock(ctx, &original.AcquireLockRequest{Key: "mine"})
		checkMessage(t, err, codes.NotFound, "A lock with key mine does not exist")
	})
}

// TestOriginalSurvivesRestart checks that a lock keeps its clock and its hold.
func TestOriginalSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := rig.Start(t, rig.Durable(dir))
		createLock(r, "k")
		acquireOriginal(r, "k", 30)
		if _, err := r.Original().ReleaseLock(rig.Soon(t), &original.Lock{Key: "k", Clock: 1}); err != nil {
			t.Fatal(err)
		}
		held := acquireOriginal(r, "k", 30)
		if err := r.Stop(); err != nil {
			t.Fatal(err)
		}
		r = rig.Start(t, rig.Durable(dir))
		checkOriginalLock(r, "k", true, 2, held.GetExpiresAt().AsTime())
		if _, err := r.Original().ReleaseLock(rig.Soon(t), &original.Lock{Key: "k", Clock: 2}); err != nil {
			t.Fatal(err)
		}
		if got := acquireOriginal(r, "k", 30); !got.GetAcquired() || got.GetClock() != 3 {
			t.Errorf("after the restart: %v", got)
		}
	})
}

// TestOriginalUnderContention checks mutual exclusion and strictly increasing clocks, with and
// without a worker limit.
func TestOriginalUnderContention(t *testing.T) {
	for _, workers := range []int{5, 0} {
		t.Run(fmt.Sprint("workers ", workers), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rig.Start(t, func(c *server.Config) { c.MaxWorkers = workers })
				createLock(r, "hot")
				var inside, last atomic.Int64
				var group errgroup.Group
				for range 20 {
					group.Go(func() error {
						for got := 0; got < 10; {
							k, err := r.Original().AcquireLock(rig.Soon(t), &original.AcquireLockRequest{Key: "hot"})
							if err != nil {
								return err
							}
							if !k.GetAcquired() {
								time.Sleep(time.Millisecond) // then all try again at the same time
								continue
							}
							got++
							if n := inside.Add(1); n != 1 {
								return fmt.Errorf("%d inside", n)
							}
							if before := last.Swap(k.GetClock()); before >= k.GetClock() {
								return fmt.Errorf("clock %d after %d", k.GetClock(), before)
							}
							inside.Add(-1)
							if _, err := r.Original().ReleaseLock(rig.Soon(t), &original.Lock{Key: "hot", Clock: k.GetClock()}); err != nil {
								return err
							}
						}
						return nil
					})
				}
				if err := group.Wait(); err != nil {
					t.Fatal(err)
				}
				if last.Load() != 200 {
					t.Errorf("the last clock is %d after 200 grants", last.Load())
				}
			})
		})
	}
}
