package server_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	"github.com/distlock/distlock/lease"
	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestControlCharactersInNames checks that no call creates a lock with such a name, and that one
// created by an older version can still be renewed, retried, listed, released and deleted.
func TestControlCharactersInNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(cfg *server.Config) { cfg.HTTPAddress = "127.0.0.1:0" }).AwaitNewestLevel()
		for _, c := range []string{"\x00", "\n", "\x1b", "\x7f", "\u0085"} {
			name := "a" + c + "b"
			for what, ask := range map[string]func() error{
				"Acquire": func() error {
					_, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"x", name}, Ttl: rig.Span(time.Minute), RequestId: 7, Attempt: 1})
					return err
				},
				"Acquire on a stream": func() error {
					return r.StreamOne(rig.Soon(t), &pb.Operation{Id: 1, Call: &pb.Operation_Acquire{Acquire: &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Minute)}}}, false)
				},
				"Acquire by HTTP": func() error {
					got := r.DoHTTPAs(rig.Soon(t), "/v1/locks/acquire", fmt.Sprintf(`{"names":["a\u%04xb"],"ttl":"1m"}`, []rune(c)[0]))
					if got.Code != http.StatusBadRequest {
						return fmt.Errorf("%d: %s", got.Code, got.Body)
					}
					return status.Error(codes.InvalidArgument, got.Body)
				},
				"CreateLock": func() error {
					_, err := r.Original().CreateLock(rig.Soon(t), &original.Lock{Key: name})
					return err
				},
				"AcquireLock": func() error {
					_, err := r.Original().AcquireLock(rig.Soon(t), &original.AcquireLockRequest{Key: name})
					return err
				},
			} {
				if err := ask(); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), fmt.Sprintf("remove %U at byte 1", []rune(c)[0])) {
					t.Errorf("%s with %q: %v", what, c, err)
				}
			}
		}

		const old = "orders/x\x00payments/main"
		req := &lease.AcquireRequest{Caller: lease.Caller{Principal: "anonymous"}, Names: []string{old}, Request: 1, Attempt: 1, TTL: time.Minute}
		held, err := r.Manager().Do(rig.Soon(t), req)
		if err != nil {
			t.Fatal(err)
		}
		waits := *req
		waits.Request, waits.Wait = 2, lease.WaitForever
		go r.Manager().Do(rig.Soon(t), &waits)
		synctest.Wait()
		id, token := uint64(held.Hold.Lease), uint64(held.Hold.Token)
		kept, err := r.Leases().KeepAlive(rig.Soon(t), &pb.KeepAliveRequest{LeaseIds: []uint64{id}, RequestIds: []uint64{2}})
		if err != nil || kept.GetResults()[0].GetProblem() != nil || !kept.GetRequests()[0].GetWaiting() {
			t.Errorf("renewed: %v, %v", kept, err)
		}
		repeat := func(request uint64) <-chan rig.AcquireResult {
			done := make(chan rig.AcquireResult, 1)
			go func() {
				resp, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{old}, Ttl: rig.Span(time.Minute), RequestId: request, Attempt: 2, WaitForever: request == 2})
				done <- rig.AcquireResult{Grant: resp.GetHold(), Err: err}
			}()
			synctest.Wait()
			return done
		}
		if a := <-repeat(1); a.Err != nil || a.Grant.GetToken() != token {
			t.Errorf("retry of a granted request: %v, %v", a.Grant, a.Err)
		}
		next := repeat(2)
		list, err := r.Locks().List(rig.Soon(t), &pb.ListRequest{Prefix: "orders/"})
		if err != nil || len(list.GetLocks()) != 1 || list.GetLocks()[0].GetName() != old || r.Get(old).GetWaiterCount() != 1 {
			t.Errorf("listed: %v, %v", list, err)
		}
		if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: old, Token: token}); err != nil {
			t.Errorf("released: %v", err)
		}
		if a := <-next; a.Err != nil || !r.Live(old, a.Grant.GetToken()) {
			t.Errorf("retry of a waiting request: %v", a.Err)
		}
		_, err = r.Locks().ForceRelease(rig.Soon(t), &pb.ForceReleaseRequest{Name: old})
		_, err2 := r.Manager().Do(rig.Soon(t), &lease.DeclareRequest{Name: old})
		_, err3 := r.Original().DeleteLock(rig.Soon(t), &original.Lock{Key: old})
		if err := errors.Join(err, err2, err3); err != nil {
			t.Error(err)
		}
	})
}

// TestExistingNamesCanBeAcquired checks that both protocols acquire a lock whose name has a control
// character for as long as the lock exists.
func TestExistingNamesCanBeAcquired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t).AwaitNewestLevel()
		const declared, held, delayed = "jobs\tnightly", "held\n", "delayed\x7f"
		for _, op := range []lease.Operation{
			&lease.DeclareRequest{Name: declared},
			&lease.AcquireRequest{Names: []string{held}, TTL: time.Minute},
			&lease.AcquireRequest{Names: []string{delayed}, TTL: time.Minute, LockDelay: time.Minute},
			&lease.ForceReleaseRequest{Name: delayed},
		} {
			if _, err := r.Manager().Do(rig.Soon(t), op); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := r.Original().CreateLock(rig.Soon(t), &original.Lock{Key: declared}); status.Code(err) != codes.AlreadyExists {
			t.Errorf("CreateLock = %v, want AlreadyExists", err)
		}
		lock, err := r.Original().AcquireLock(rig.Soon(t), &original.AcquireLockRequest{Key: declared})
		if err != nil || !lock.GetAcquired() {
			t.Fatalf("AcquireLock = %v, %v, want it acquired", lock, err)
		}
		if _, err := r.Original().ReleaseLock(rig.Soon(t), lock); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]codes.Code{declared: codes.OK, held: codes.Aborted, delayed: codes.Aborted} {
			_, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Minute)})
			if status.Code(err) != want {
				t.Errorf("Acquire(%q) = %v, want %v", name, err, want)
			}
		}
		_, err = r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{declared, "new\t"}, Ttl: rig.Span(time.Minute)})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("Acquire with a new name = %v, want InvalidArgument", err)
		}
	})
}
