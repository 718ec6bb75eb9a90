package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/distlock/distlock/internal/test/kit/elapsed"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestAcquireAndRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		req := &pb.AcquireRequest{Names: []string{"b", "a"}, Ttl: span(10 * time.Second), Owner: "me", RequestId: 77, Metadata: map[string]string{"host": "h"}}
		resp, err := r.locks().Acquire(ctx, req)
		if err != nil {
			t.Fatal(err)
		}
		g := resp.GetHold()
		if g.GetToken() == 0 || g.GetLeaseId() == 0 || g.GetTtl().AsDuration() != 10*time.Second || g.GetMode() != pb.Mode_MODE_EXCLUSIVE || g.GetRequestId() != 77 {
			t.Errorf("granted %v", g)
		}
		if len(g.GetLocks()) != 2 || g.GetLocks()[0].GetName() != "a" || g.GetLocks()[0].GetFloor() != g.GetToken() {
			t.Errorf("locks %v", g.GetLocks())
		}
		// A retry returns the same grant.
		again, err := r.locks().Acquire(ctx, req)
		if err != nil || again.GetHold().GetToken() != g.GetToken() || again.GetHold().GetLeaseId() != g.GetLeaseId() {
			t.Errorf("the retry got %v, %v", again, err)
		}
		if h := r.get("b").GetHolders(); len(h) != 1 || h[0].GetOwner() != "me" || h[0].GetMetadata()["host"] != "h" || h[0].GetToken() != g.GetToken() {
			t.Errorf("holders %v", h)
		}
		// Retrying the release also succeeds.
		for range 2 {
			if _, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()}); err != nil {
				t.Fatal(err)
			}
		}
		if r.live("b", g.GetToken()) {
			t.Error("b is still held")
		}
		// A late duplicate of the request is not granted again.
		_, err = r.locks().Acquire(ctx, req)
		checkError(t, err, codes.FailedPrecondition, "REQUEST_ENDED")
		if next := r.acquire("a", time.Second); next.GetToken() <= g.GetToken() {
			t.Errorf("token %d after %d", next.GetToken(), g.GetToken())
		}
	})
}

func TestSharedAndSemaphore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		share := func(name string, limit uint32) (*pb.Hold, error) {
			resp, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{name}, Mode: pb.Mode_MODE_SHARED, Limit: limit, Ttl: span(time.Minute)})
			return resp.GetHold(), err
		}
		first, err := share("s", 2)
		if err != nil {
			t.Fatal(err)
		}
		second, err := share("s", 2)
		if err != nil {
			t.Fatal(err)
		}
		if second.GetToken() <= first.GetToken() || second.GetLocks()[0].GetFloor() != first.GetToken() {
			t.Errorf("first %v, second %v: the floor is the lowest live token", first, second)
		}
		_, err = share("s", 2)
		if p := checkError(t, err, codes.Aborted, "LOCK_HELD"); p.GetObstacles()[0].GetHolderCount() != 2 || p.GetObstacles()[0].GetLimit() != 2 {
			t.Errorf("obstacles %v", p.GetObstacles())
		}
		_, err = share("s", 3)
		if p := checkError(t, err, codes.FailedPrecondition, "LIMIT_DISAGREES"); p.GetLimit() != 2 || p.GetAskedLimit() != 3 {
			t.Errorf("limits %d and %d", p.GetLimit(), p.GetAskedLimit())
		}
		_, err = share("s", 0)
		checkError(t, err, codes.FailedPrecondition, "LIMIT_DISAGREES")
	})
}

// TestExpiry checks that a lease expires shortly after its TTL and never before, and that the cause
// is reported as expiry.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		g := r.acquire("a", 5*time.Second)
		w := r.watch("a", 0)
		r.clock.Advance(5*time.Second - time.Millisecond)
		if !r.live("a", g.GetToken()) {
			t.Fatal("the lease expired early")
		}
		r.clock.Advance(11 * time.Millisecond)
		if e := w.expect(pb.Event_KIND_ENDED); e.GetCause() != pb.EndCause_END_CAUSE_EXPIRED || e.GetToken() != g.GetToken() {
			t.Errorf("ended as %v", e)
		}
		_, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()})
		p := checkError(t, err, codes.FailedPrecondition, "NOT_HELD")
		if p.GetCause() != pb.EndCause_END_CAUSE_EXPIRED || p.GetGrantedSince() || p.GetCurrentToken() != 0 || p.GetEndedAt().AsTime().Before(r.clock.Now().Add(-time.Second)) {
			t.Errorf("problem: %v", p)
		}
		next := r.acquire("a", time.Minute)
		_, err = r.locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken()})
		if p := checkError(t, err, codes.FailedPrecondition, "NOT_HELD"); !p.GetGrantedSince() || p.GetCurrentToken() != next.GetToken() {
			t.Errorf("problem: %v", p)
		}
		resp, err := r.leases().KeepAlive(ctx, &pb.KeepAliveRequest{LeaseIds: []uint64{g.GetLeaseId(), next.GetLeaseId()}})
		if err != nil {
			t.Fatal(err)
		}
		if p := resp.GetResults()[0].GetProblem(); p.GetReason() != "LEASE_ENDED" || p.GetCause() != pb.EndCause_END_CAUSE_EXPIRED {
			t.Errorf("the expired lease's renewal: %v", p)
		}
		if resp.GetResults()[1].GetTtl().AsDuration() != time.Minute {
			t.Errorf("the live lease's renewal: %v", resp.GetResults()[1])
		}
	})
}

// TestWaitersAreServedInOrder checks that waiters get the lock one at a time, in arrival order.
func TestWaitersAreServedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		g := r.acquire("a", time.Minute)
		var waiting []<-chan acquireResult
		for n := range 5 {
			waiting = append(waiting, r.queue(soon(t), r.locks(), &pb.AcquireRequest{
				Names: []string{"a"}, Ttl: span(time.Minute), Owner: fmt.Sprint(n), WaitForever: true,
			}))
		}
		for n, done := range waiting {
			if k := r.get("a"); int(k.GetWaiterCount()) != 5-n || k.GetWaiters()[0].GetOwner() != fmt.Sprint(n) {
				t.Fatalf("the queue is %v", k.GetWaiters())
			}
			if _, err := r.locks().Release(soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
				t.Fatal(err)
			}
			a := <-done
			if a.err != nil || a.grant.GetToken() <= g.GetToken() {
				t.Fatalf("waiter %d: %v", n, a)
			}
			g = a.grant
		}
	})
}

// TestWaitTimeoutReportsObstacles checks that the error names the holders, the waiters ahead, and
// the remaining lock-delay.
func TestWaitTimeoutReportsObstacles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		held, err := r.locks().Acquire(ctx, &pb.AcquireRequest{
			Names: []string{"a"}, Ttl: span(time.Hour), Owner: "ann", Metadata: map[string]string{"job": "7"}, LockDelay: span(30 * time.Second),
		})
		if err != nil {
			t.Fatal(err)
		}
		r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Hour), Owner: "bob", WaitForever: true})
		late := r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Hour), Owner: "eve", Wait: span(3 * time.Second)})
		r.clock.Advance(3*time.Second + 10*time.Millisecond)
		p := checkError(t, (<-late).err, codes.Aborted, "WAIT_TIMEOUT")
		o := p.GetObstacles()
		if len(o) != 1 || o[0].GetName() != "a" || o[0].GetPosition() != 2 || len(o[0].GetAhead()) != 1 || o[0].GetAhead()[0].GetOwner() != "bob" {
			t.Fatalf("explained as %v", o)
		}
		if h := o[0].GetHolders(); len(h) != 1 || h[0].GetOwner() != "ann" || h[0].GetToken() != held.GetHold().GetToken() || h[0].GetMetadata()["job"] != "7" {
			t.Errorf("holders %v", h)
		}
		if n := r.get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d still wait", n)
		}
		// After its holder is lost, the lock stays unavailable for the lock-delay.
		w := r.watch("a", 0)
		if _, err := r.leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: held.GetHold().GetLeaseId(), By: "op"}); err != nil {
			t.Fatal(err)
		}
		w.expect(pb.Event_KIND_ENDED, pb.Event_KIND_DELAY_STARTED)
		r.clock.Advance(10 * time.Second)
		_, err = r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Hour)})
		p = checkError(t, err, codes.Aborted, "LOCK_HELD")
		if left := p.GetObstacles()[0].GetDelayRemaining().AsDuration(); left != 20*time.Second {
			t.Errorf("the lock-delay lasts for another %v", left)
		}
		if left := r.get("a").GetDelayRemaining().AsDuration(); left != 20*time.Second {
			t.Errorf("Get reports a remaining lock-delay of %v", left)
		}
		r.clock.Advance(20*time.Second + 10*time.Millisecond)
		w.expect(pb.Event_KIND_DELAY_ENDED)
		if e := w.expect(pb.Event_KIND_GRANTED); e.GetOwner() != "bob" {
			t.Errorf("granted to %v", e)
		}
	})
}

// TestCanceledWaitLeavesQueue also checks that a waiter whose connection is lost keeps its queue
// position, and reclaims it with its request ID.
func TestCanceledWaitLeavesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		g := r.acquire("a", time.Hour)
		lost, cut := r.dialLossy()
		req := &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute), Owner: "first", WaitForever: true, RequestId: 5}
		first := r.queue(soon(t), pb.NewLockServiceClient(lost), req)
		ctx, cancel := context.WithCancel(soon(t))
		second := r.queue(ctx, r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute), Owner: "second", WaitForever: true})

		w := r.watch("a", 0)
		cancel()
		if e := w.expect(pb.Event_KIND_ABANDONED); e.GetOwner() != "second" {
			t.Errorf("abandoned: %v", e)
		}
		<-second

		cut()
		if a := <-first; status.Code(a.err) != codes.Unavailable {
			t.Errorf("the cut call got %v", a)
		}
		third := r.queue(soon(t), r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute), Owner: "third", WaitForever: true})
		// The retry gets the lock, although "third" was queued in the meantime.
		again := make(chan acquireResult, 1)
		go func() {
			resp, err := r.locks().Acquire(soon(t), req)
			again <- acquireResult{resp.GetHold(), err}
		}()
		if _, err := r.locks().Release(soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		a := <-again
		if a.err != nil || !r.live("a", a.grant.GetToken()) {
			t.Fatalf("the retry got %v", a)
		}
		select {
		case b := <-third:
			t.Errorf("the one behind it got %v", b)
		default:
		}
	})
}

// TestDisconnectedWaiterLeavesAfterTTL checks that a waiter that never reconnects leaves the queue.
func TestDisconnectedWaiterLeavesAfterTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		r.acquire("a", time.Hour)
		lost, cut := r.dialLossy()
		done := r.queue(soon(t), pb.NewLockServiceClient(lost), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(2 * time.Second), WaitForever: true, RequestId: 5})
		w := r.watch("a", 0)
		// The server keeps the lease alive for as long as the call is waiting.
		r.clock.Advance(time.Minute)
		if n := r.get("a").GetWaiterCount(); n != 1 {
			t.Fatalf("%d wait", n)
		}
		cut()
		<-done
		synctest.Wait()
		r.clock.Advance(2*time.Second - time.Millisecond)
		if n := r.get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d wait before the TTL is over", n)
		}
		r.clock.Advance(11 * time.Millisecond)
		w.expect(pb.Event_KIND_ABANDONED)
	})
}

func TestDeadlockReportsCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		request := func(name, actor string, wait bool) *pb.AcquireRequest {
			return &pb.AcquireRequest{Names: []string{name}, Ttl: span(time.Hour), Actor: actor, WaitForever: wait}
		}
		for name, actor := range map[string]string{"a": "x", "b": "y"} {
			if _, err := r.locks().Acquire(ctx, request(name, actor, false)); err != nil {
				t.Fatal(err)
			}
		}
		r.queue(ctx, r.locks(), request("b", "x", true))
		_, err := r.locks().Acquire(ctx, request("a", "y", true))
		p := checkError(t, err, codes.Aborted, "DEADLOCK")
		var actors []string
		for _, l := range p.GetCircle() {
			actors = append(actors, l.GetActor())
		}
		if !slices.Contains(actors, "x") || !slices.Contains(actors, "y") {
			t.Errorf("the cycle is %v", p.GetCircle())
		}
	})
}

func TestLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		made, err := r.leases().Grant(ctx, &pb.GrantRequest{Ttl: span(time.Minute), Owner: "me", Metadata: map[string]string{"k": "v"}, RequestId: 9})
		if err != nil {
			t.Fatal(err)
		}
		id := made.GetLeaseId()
		if again, err := r.leases().Grant(ctx, &pb.GrantRequest{Ttl: span(time.Minute), Owner: "me", Metadata: map[string]string{"k": "v"}, RequestId: 9}); err != nil || again.GetLeaseId() != id {
			t.Errorf("the retry created lease %d, %v", again.GetLeaseId(), err)
		}
		under, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a", "b"}, LeaseId: id, RequestId: 1, LowestOpenRequestId: 1})
		if err != nil {
			t.Fatal(err)
		}
		if under.GetHold().GetTtl().AsDuration() != time.Minute {
			t.Errorf("the grant's TTL is %v", under.GetHold().GetTtl())
		}
		r.clock.Advance(20 * time.Second)
		got, err := r.leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id})
		if err != nil {
			t.Fatal(err)
		}
		l := got.GetLease()
		if l.GetOwner() != "me" || l.GetRemaining().AsDuration() != 40*time.Second || l.GetMetadata()["k"] != "v" || l.GetOwn() || l.GetHoldCount() != 1 || len(l.GetHolds()[0].GetLocks()) != 2 {
			t.Errorf("lease %v", l)
		}
		for range 2 { // revoking again succeeds
			if _, err := r.leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: id, By: "op"}); err != nil {
				t.Fatal(err)
			}
		}
		_, err = r.leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id})
		if p := checkError(t, err, codes.FailedPrecondition, "LEASE_ENDED"); p.GetCause() != pb.EndCause_END_CAUSE_REVOKED || p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.locks().Release(ctx, &pb.ReleaseRequest{LeaseId: id, Token: under.GetHold().GetToken()})
		if p := checkError(t, err, codes.FailedPrecondition, "NOT_HELD"); p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id + 1000})
		checkError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
		_, err = r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, LeaseId: id + 1000})
		checkError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
		_, err = r.leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: id + 1000})
		checkError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
	})
}

func TestForceRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		g := r.acquire("a", time.Minute)
		if _, err := r.locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "a", Token: g.GetToken(), By: "op"}); err != nil {
			t.Fatal(err)
		}
		_, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()})
		if p := checkError(t, err, codes.FailedPrecondition, "NOT_HELD"); p.GetCause() != pb.EndCause_END_CAUSE_FORCE_RELEASED || p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "a", By: "op"})
		checkError(t, err, codes.FailedPrecondition, "NOT_HELD")
	})
}

func TestAbandonUndoesAGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		if _, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute), RequestId: 3}); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := r.locks().Abandon(ctx, &pb.AbandonRequest{RequestId: 3}); err != nil {
				t.Fatal(err)
			}
		}
		if h := r.get("a").GetHolders(); len(h) > 0 {
			t.Errorf("held by %v", h)
		}
	})
}

func TestListInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		for n := range 25 {
			r.acquire(fmt.Sprintf("jobs/%02d", n), time.Hour)
		}
		r.acquire("other", time.Hour)
		var names []string
		req := &pb.ListRequest{Prefix: "jobs/", PageSize: 10}
		for pages := 1; ; pages++ {
			resp, err := r.locks().List(soon(t), req)
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range resp.GetLocks() {
				names = append(names, k.GetName())
			}
			if req.PageToken = resp.GetNextPageToken(); req.PageToken == "" {
				if pages != 3 {
					t.Errorf("%d pages", pages)
				}
				break
			}
		}
		if len(names) != 25 || !slices.IsSorted(names) || names[0] != "jobs/00" || names[24] != "jobs/24" {
			t.Errorf("listed %v", names)
		}
		var leases int
		lreq := &pb.ListLeasesRequest{PageSize: 7}
		for {
			resp, err := r.leases().List(soon(t), lreq)
			if err != nil {
				t.Fatal(err)
			}
			leases += len(resp.GetLeases())
			if lreq.PageToken = resp.GetNextPageToken(); lreq.PageToken == "" {
				break
			}
		}
		if leases != 26 {
			t.Errorf("%d leases", leases)
		}
	})
}

// TestListByOwnerOrPrincipal checks that the filter also finds a lock that has more holders than a
// response can show, even if the matching holder is not among those shown.
func TestListByOwnerOrPrincipal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		for n := range 150 {
			if _, err := r.locks().Acquire(soon(t), &pb.AcquireRequest{Names: []string{"pool"}, Mode: pb.Mode_MODE_SHARED, Limit: 200, Ttl: span(time.Hour), Owner: fmt.Sprint("w", n)}); err != nil {
				t.Fatal(err)
			}
		}
		r.acquire("other", time.Hour)
		for _, row := range []struct {
			owner, principal string
			want             int
		}{{"w149", "", 1}, {"w149", "anonymous", 1}, {"w149", "token:ann", 0}, {"w150", "", 0}, {"", "anonymous", 2}, {"", "", 2}} {
			resp, err := r.locks().List(soon(t), &pb.ListRequest{Owner: row.owner, Principal: row.principal})
			if err != nil || len(resp.GetLocks()) != row.want {
				t.Errorf("%+v: %d locks, %v", row, len(resp.GetLocks()), err)
			}
		}
	})
}

// TestBadInput checks that each invalid request is rejected with a one-line error that names the
// field, and changes nothing.
func TestBadInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		r.acquire("semaphore", time.Hour)
		before, err := r.cluster().Status(soon(t), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		ok := func(change func(*pb.AcquireRequest)) *pb.AcquireRequest {
			req := &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Minute)}
			change(req)
			return req
		}
		for _, c := range []struct {
			what, field string
			call        func(context.Context) error
		}{
			{"no name", "names", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Names = nil }))},
			{"empty name", "name", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Names = []string{""} }))},
			{"name of 513 bytes", "name", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Names = []string{strings.Repeat("n", 513)} }))},
			{"65 names", "names", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Names = strings.Split(strings.Repeat("n", 65), "") }))},
			{"a name twice", "names", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Names = []string{"a", "b", "a"} }))},
			{"no TTL", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Ttl = nil }))},
			{"TTL 0", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Ttl = span(0) }))},
			{"negative TTL", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Ttl = span(-time.Second) }))},
			{"TTL of 100 years", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Ttl = span(100 * 365 * 24 * time.Hour) }))},
			{"TTL that overflows", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Ttl = &durationpb.Duration{Seconds: 1 << 40} }))},
			{"limit of an exclusive lock", "limit", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Limit = 2 }))},
			{"unknown mode", "mode", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Mode = 7 }))},
			{"negative wait", "wait", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Wait = span(-1) }))},
			{"negative lock-delay", "lock_delay", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.LockDelay = span(-1) }))},
			{"lock-delay of a day", "lock_delay", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.LockDelay = span(24 * time.Hour) }))},
			{"metadata over 4 KiB", "metadata", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Metadata = map[string]string{"k": strings.Repeat("v", 4096)} }))},
			{"1 MiB of metadata", "request", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Metadata = map[string]string{"k": strings.Repeat("v", 1<<20)} }))},
			{"owner over 256 bytes", "owner", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Owner = strings.Repeat("o", 257) }))},
			{"actor over 256 bytes", "actor", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.Actor = strings.Repeat("o", 257) }))},
			{"request ID in the server's range", "request_id", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.RequestId = 1 << 63 }))},
			{"TTL and lease", "ttl", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.LeaseId = 1 }))},
			{"lowest open without lease", "lowest_open_request_id", r.acquireCall(ok(func(q *pb.AcquireRequest) { q.RequestId, q.LowestOpenRequestId = 5, 4 }))},
			{"release of token 0", "token", func(ctx context.Context) error {
				_, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "semaphore"})
				return err
			}},
			{"release without name or lease", "name", func(ctx context.Context) error {
				_, err := r.locks().Release(ctx, &pb.ReleaseRequest{Token: 1})
				return err
			}},
			{"check of token 0", "token", func(ctx context.Context) error {
				_, err := r.locks().CheckToken(ctx, &pb.CheckTokenRequest{Name: "a"})
				return err
			}},
			{"get without name", "name", func(ctx context.Context) error {
				_, err := r.locks().Get(ctx, &pb.GetRequest{})
				return err
			}},
			{"force-release with an oversized by", "by", func(ctx context.Context) error {
				_, err := r.locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "semaphore", By: strings.Repeat("b", 257)})
				return err
			}},
			{"abandon of nothing", "request_id", func(ctx context.Context) error {
				_, err := r.locks().Abandon(ctx, &pb.AbandonRequest{})
				return err
			}},
			{"lease with TTL 0", "ttl", func(ctx context.Context) error {
				_, err := r.leases().Grant(ctx, &pb.GrantRequest{})
				return err
			}},
			{"revoke with an oversized by", "by", func(ctx context.Context) error {
				_, err := r.leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: 1, By: strings.Repeat("b", 257)})
				return err
			}},
			{"lease page token", "page_token", func(ctx context.Context) error {
				_, err := r.leases().List(ctx, &pb.ListLeasesRequest{PageToken: "YQ"})
				return err
			}},
		} {
			err := c.call(soon(t))
			p := checkError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
			if p.GetField() != c.field {
				t.Errorf("%s: field %q (%v), want %q", c.what, p.GetField(), err, c.field)
			}
			if m := status.Convert(err).Message(); m == "" || strings.Contains(m, "\n") || !strings.HasPrefix(m, c.field+": ") {
				t.Errorf("%s: message %q", c.what, m)
			}
		}
		after, err := r.cluster().Status(soon(t), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if after.GetRevision() != before.GetRevision() || after.GetLeases() != 1 || after.GetLocks() != 1 {
			t.Errorf("before %v\nafter  %v", before, after)
		}
	})
}

func (r *rig) acquireCall(req *pb.AcquireRequest) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := r.locks().Acquire(ctx, req)
		return err
	}
}

// TestServerLimits checks that the error names the limit that was reached.
func TestServerLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, func(c *Config) { c.Bounds.MaxLeases, c.Bounds.MaxLocks, c.Bounds.MaxWaiters = 4, 3, 1 })
		ctx := soon(t)
		for _, name := range []string{"a", "b", "c"} {
			r.acquire(name, time.Hour)
		}
		_, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"d"}, Ttl: span(time.Hour)})
		checkError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
		if m := status.Convert(err).Message(); m != "the server has reached its limit of 3 locks" {
			t.Errorf("message %q", m)
		}
		made, err := r.leases().Grant(ctx, &pb.GrantRequest{Ttl: span(time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.leases().Grant(ctx, &pb.GrantRequest{Ttl: span(time.Hour)})
		checkError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
		if _, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "c", Token: r.get("c").GetHolders()[0].GetToken()}); err != nil {
			t.Fatal(err)
		}
		wait := func() *pb.AcquireRequest {
			return &pb.AcquireRequest{Names: []string{"a"}, LeaseId: made.GetLeaseId(), WaitForever: true}
		}
		r.queue(ctx, r.locks(), wait())
		_, err = r.locks().Acquire(ctx, wait())
		checkError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
	})
}

// TestFullQueueNeverBlocksRelease checks that waiters do not starve a release, even with one worker.
func TestFullQueueNeverBlocksRelease(t *testing.T) {
	for _, workers := range []int{1, 0} {
		t.Run(fmt.Sprint("workers ", workers), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := start(t, func(c *Config) { c.MaxWorkers = workers })
				g := r.acquire("a", time.Hour)
				var waiting []<-chan acquireResult
				for range 30 {
					waiting = append(waiting, r.queue(soon(t), r.locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: span(time.Hour), WaitForever: true}))
				}
				for _, done := range waiting {
					if _, err := r.locks().Release(soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
						t.Fatal(err)
					}
					a := <-done
					if a.err != nil {
						t.Fatal(a.err)
					}
					g = a.grant
				}
			})
		})
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		w := r.watch("jobs/", 0)
		r.acquire("other", time.Hour)
		resp, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"jobs/a", "jobs/b", "x"}, Ttl: span(time.Hour), Owner: "me"})
		if err != nil {
			t.Fatal(err)
		}
		g := resp.GetHold()
		for _, name := range []string{"jobs/a", "jobs/b"} { // one event for each watched lock
			if e := w.expect(pb.Event_KIND_GRANTED); e.GetName() != name || e.GetToken() != g.GetToken() || e.GetFloor() != g.GetToken() || e.GetOwner() != "me" || e.GetLeaseId() != g.GetLeaseId() || !e.GetTime().AsTime().Equal(r.clock.Now().UTC()) {
				t.Errorf("event %v", e)
			}
		}
		seen := w.at
		w.cancel() // the stream breaks
		if _, err := r.locks().Release(ctx, &pb.ReleaseRequest{Name: "x", Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		r.acquire("jobs/a", time.Hour)
		resumed := r.watch("jobs/", seen+1)
		for _, name := range []string{"jobs/a", "jobs/b"} {
			if e := resumed.expect(pb.Event_KIND_ENDED); e.GetName() != name || e.GetCause() != pb.EndCause_END_CAUSE_RELEASED {
				t.Errorf("event %v", e)
			}
		}
		if e := resumed.expect(pb.Event_KIND_GRANTED); e.GetName() != "jobs/a" {
			t.Errorf("event %v", e)
		}
		// A watch can continue from the revision of a listing.
		list, err := r.locks().List(ctx, &pb.ListRequest{Prefix: "jobs/"})
		if err != nil {
			t.Fatal(err)
		}
		onward := r.watch("", list.GetRevision()+1)
		r.acquire("y", time.Hour)
		if e := onward.expect(pb.Event_KIND_GRANTED); e.GetName() != "y" {
			t.Errorf("event %v", e)
		}
		stream, err := r.locks().Watch(ctx, &pb.WatchRequest{FromRevision: 1 << 40})
		if err == nil {
			_, err = stream.Recv()
		}
		checkError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}

// TestIdleWatchCanResume checks that an idle watch receives the current revision, so that it can
// resume after many events on other locks.
func TestIdleWatchCanResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx := soon(t)
		stream, err := r.locks().Watch(ctx, &pb.WatchRequest{Prefix: "quiet/"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
		r.cycles(20_000 / 4) // the ring keeps 16,384 events
		store, err := r.cluster().Status(ctx, &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var at uint64
		for at+16_384/2 < store.GetRevision() {
			resp, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			if len(resp.GetEvents()) > 0 || resp.GetRevision() <= at {
				t.Fatalf("after revision %d: %v", at, resp)
			}
			at = resp.GetRevision()
		}
		resumed := r.watch("quiet/", at+1)
		r.acquire("quiet/a", time.Hour)
		resumed.expect(pb.Event_KIND_GRANTED)
	})
}

// TestSlowWatcherBlocksNoOtherClient checks that the server keeps only a slow watcher's position,
// and ends the watch with an error once it has fallen too far behind.
func TestSlowWatcherBlocksNoOtherClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		// Use a fixed window size, so that flow control soon blocks the stream.
		narrow := r.dial(grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
		stream, err := pb.NewLockServiceClient(narrow).Watch(ctx, &pb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil { // the watch is established; stop reading from it
			t.Fatal(err)
		}
		cycle := func(names []string) error {
			resp, err := r.locks().Acquire(ctx, &pb.AcquireRequest{Names: names, Ttl: span(time.Hour)})
			if err != nil {
				return err
			}
			_, err = r.locks().Release(ctx, &pb.ReleaseRequest{Name: names[0], Token: resp.GetHold().GetToken()})
			return err
		}
		// Each cycle produces about 40 KiB of events, so these cycles overflow the window.
		var long []string
		for n := range 64 {
			long = append(long, fmt.Sprintf("%s-%02d", strings.Repeat("n", 480), n))
		}
		elapsed.AtMost(t, 0, "another client's calls", func() {
			for range 20 {
				if err := cycle(long); err != nil {
					t.Fatal(err)
				}
			}
		})
		// Now produce more events than the ring keeps. It drops whole batches, so it can exceed its
		// limit by one batch. This must be quick, because the server disconnects a client that
		// reads nothing for 30 seconds.
		r.cycles(2 * 16_384 / 4)
		var last uint64
		for err == nil {
			var resp *pb.WatchResponse
			resp, err = stream.Recv()
			for _, e := range resp.GetEvents() {
				if e.GetRevision() < last {
					t.Fatalf("revision %d after %d", e.GetRevision(), last)
				}
				last = e.GetRevision()
			}
		}
		checkError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}
