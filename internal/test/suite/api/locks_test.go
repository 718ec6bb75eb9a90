package api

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

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/elapsed"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

func TestAcquireAndRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		req := &pb.AcquireRequest{Names: []string{"b", "a"}, Ttl: rig.Span(10 * time.Second), Owner: "me", RequestId: 77, Metadata: map[string]string{"host": "h"}}
		resp, err := r.Locks().Acquire(ctx, req)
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
		again, err := r.Locks().Acquire(ctx, req)
		if err != nil || again.GetHold().GetToken() != g.GetToken() || again.GetHold().GetLeaseId() != g.GetLeaseId() {
			t.Errorf("the retry got %v, %v", again, err)
		}
		if h := r.Get("b").GetHolders(); len(h) != 1 || h[0].GetOwner() != "me" || h[0].GetMetadata()["host"] != "h" || h[0].GetToken() != g.GetToken() {
			t.Errorf("holders %v", h)
		}
		// Retrying the release also succeeds.
		for range 2 {
			if _, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()}); err != nil {
				t.Fatal(err)
			}
		}
		if r.Live("b", g.GetToken()) {
			t.Error("b is still held")
		}
		// A late duplicate of the request is not granted again.
		_, err = r.Locks().Acquire(ctx, req)
		rig.CheckError(t, err, codes.FailedPrecondition, "REQUEST_ENDED")
		if next := r.Acquire("a", time.Second); next.GetToken() <= g.GetToken() {
			t.Errorf("token %d after %d", next.GetToken(), g.GetToken())
		}
	})
}

func TestSharedAndSemaphore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		share := func(name string, limit uint32) (*pb.Hold, error) {
			resp, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{name}, Mode: pb.Mode_MODE_SHARED, Limit: limit, Ttl: rig.Span(time.Minute)})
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
		if p := rig.CheckError(t, err, codes.Aborted, "LOCK_HELD"); p.GetObstacles()[0].GetHolderCount() != 2 || p.GetObstacles()[0].GetLimit() != 2 {
			t.Errorf("obstacles %v", p.GetObstacles())
		}
		_, err = share("s", 3)
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "LIMIT_DISAGREES"); p.GetLimit() != 2 || p.GetAskedLimit() != 3 {
			t.Errorf("limits %d and %d", p.GetLimit(), p.GetAskedLimit())
		}
		_, err = share("s", 0)
		rig.CheckError(t, err, codes.FailedPrecondition, "LIMIT_DISAGREES")
	})
}

// TestExpiry checks that a lease expires shortly after its TTL and never before, and that the cause
// is reported as expiry.
func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		g := r.Acquire("a", 5*time.Second)
		w := r.Watch("a", 0)
		r.Clock.Advance(5*time.Second - time.Millisecond)
		if !r.Live("a", g.GetToken()) {
			t.Fatal("the lease expired early")
		}
		r.Clock.Advance(11 * time.Millisecond)
		if e := w.Expect(pb.Event_KIND_ENDED); e.GetCause() != pb.EndCause_END_CAUSE_EXPIRED || e.GetToken() != g.GetToken() {
			t.Errorf("ended as %v", e)
		}
		_, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()})
		p := rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD")
		if p.GetCause() != pb.EndCause_END_CAUSE_EXPIRED || p.GetGrantedSince() || p.GetCurrentToken() != 0 || p.GetEndedAt().AsTime().Before(r.Clock.Now().Add(-time.Second)) {
			t.Errorf("problem: %v", p)
		}
		next := r.Acquire("a", time.Minute)
		_, err = r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken()})
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD"); !p.GetGrantedSince() || p.GetCurrentToken() != next.GetToken() {
			t.Errorf("problem: %v", p)
		}
		resp, err := r.Leases().KeepAlive(ctx, &pb.KeepAliveRequest{LeaseIds: []uint64{g.GetLeaseId(), next.GetLeaseId()}})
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
		r := rig.Start(t)
		g := r.Acquire("a", time.Minute)
		var waiting []<-chan rig.AcquireResult
		for n := range 5 {
			waiting = append(waiting, r.Queue(rig.Soon(t), r.Locks(), &pb.AcquireRequest{
				Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: fmt.Sprint(n), WaitForever: true,
			}))
		}
		for n, done := range waiting {
			if k := r.Get("a"); int(k.GetWaiterCount()) != 5-n || k.GetWaiters()[0].GetOwner() != fmt.Sprint(n) {
				t.Fatalf("the queue is %v", k.GetWaiters())
			}
			if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
				t.Fatal(err)
			}
			a := <-done
			if a.Err != nil || a.Grant.GetToken() <= g.GetToken() {
				t.Fatalf("waiter %d: %v", n, a)
			}
			g = a.Grant
		}
	})
}

// TestWaitTimeoutReportsObstacles checks that the error names the holders, the waiters ahead, and
// the remaining lock-delay.
func TestWaitTimeoutReportsObstacles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		held, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{
			Names: []string{"a"}, Ttl: rig.Span(time.Hour), Owner: "ann", Metadata: map[string]string{"job": "7"}, LockDelay: rig.Span(30 * time.Second),
		})
		if err != nil {
			t.Fatal(err)
		}
		r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour), Owner: "bob", WaitForever: true})
		late := r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour), Owner: "eve", Wait: rig.Span(3 * time.Second)})
		r.Clock.Advance(3*time.Second + 10*time.Millisecond)
		p := rig.CheckError(t, (<-late).Err, codes.Aborted, "WAIT_TIMEOUT")
		o := p.GetObstacles()
		if len(o) != 1 || o[0].GetName() != "a" || o[0].GetPosition() != 2 || len(o[0].GetAhead()) != 1 || o[0].GetAhead()[0].GetOwner() != "bob" {
			t.Fatalf("explained as %v", o)
		}
		if h := o[0].GetHolders(); len(h) != 1 || h[0].GetOwner() != "ann" || h[0].GetToken() != held.GetHold().GetToken() || h[0].GetMetadata()["job"] != "7" {
			t.Errorf("holders %v", h)
		}
		if n := r.Get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d still wait", n)
		}
		// After its holder is lost, the lock stays unavailable for the lock-delay.
		w := r.Watch("a", 0)
		if _, err := r.Leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: held.GetHold().GetLeaseId(), By: "op"}); err != nil {
			t.Fatal(err)
		}
		w.Expect(pb.Event_KIND_ENDED, pb.Event_KIND_DELAY_STARTED)
		r.Clock.Advance(10 * time.Second)
		_, err = r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour)})
		p = rig.CheckError(t, err, codes.Aborted, "LOCK_HELD")
		if left := p.GetObstacles()[0].GetDelayRemaining().AsDuration(); left != 20*time.Second {
			t.Errorf("the lock-delay lasts for another %v", left)
		}
		if left := r.Get("a").GetDelayRemaining().AsDuration(); left != 20*time.Second {
			t.Errorf("Get reports a remaining lock-delay of %v", left)
		}
		r.Clock.Advance(20*time.Second + 10*time.Millisecond)
		w.Expect(pb.Event_KIND_DELAY_ENDED)
		if e := w.Expect(pb.Event_KIND_GRANTED); e.GetOwner() != "bob" {
			t.Errorf("granted to %v", e)
		}
	})
}

// TestCanceledWaitLeavesQueue also checks that a waiter whose connection is lost keeps its queue
// position, and reclaims it with its request ID.
func TestCanceledWaitLeavesQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		g := r.Acquire("a", time.Hour)
		lost, cut := dialLossy(r)
		req := &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: "first", WaitForever: true, RequestId: 5}
		first := r.Queue(rig.Soon(t), pb.NewLockServiceClient(lost), req)
		ctx, cancel := context.WithCancel(rig.Soon(t))
		second := r.Queue(ctx, r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: "second", WaitForever: true})

		w := r.Watch("a", 0)
		cancel()
		if e := w.Expect(pb.Event_KIND_ABANDONED); e.GetOwner() != "second" {
			t.Errorf("abandoned: %v", e)
		}
		<-second

		cut()
		if a := <-first; status.Code(a.Err) != codes.Unavailable {
			t.Errorf("the cut call got %v", a)
		}
		third := r.Queue(rig.Soon(t), r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), Owner: "third", WaitForever: true})
		// The retry gets the lock, although "third" was queued in the meantime.
		again := make(chan rig.AcquireResult, 1)
		go func() {
			resp, err := r.Locks().Acquire(rig.Soon(t), req)
			again <- rig.AcquireResult{Grant: resp.GetHold(), Err: err}
		}()
		if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		a := <-again
		if a.Err != nil || !r.Live("a", a.Grant.GetToken()) {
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
		r := rig.Start(t)
		r.Acquire("a", time.Hour)
		lost, cut := dialLossy(r)
		done := r.Queue(rig.Soon(t), pb.NewLockServiceClient(lost), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(2 * time.Second), WaitForever: true, RequestId: 5})
		w := r.Watch("a", 0)
		// The server keeps the lease alive for as long as the call is waiting.
		r.Clock.Advance(time.Minute)
		if n := r.Get("a").GetWaiterCount(); n != 1 {
			t.Fatalf("%d wait", n)
		}
		cut()
		<-done
		synctest.Wait()
		r.Clock.Advance(2*time.Second - time.Millisecond)
		if n := r.Get("a").GetWaiterCount(); n != 1 {
			t.Errorf("%d wait before the TTL is over", n)
		}
		r.Clock.Advance(11 * time.Millisecond)
		w.Expect(pb.Event_KIND_ABANDONED)
	})
}

func TestDeadlockReportsCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		request := func(name, actor string, wait bool) *pb.AcquireRequest {
			return &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Hour), Actor: actor, WaitForever: wait}
		}
		for name, actor := range map[string]string{"a": "x", "b": "y"} {
			if _, err := r.Locks().Acquire(ctx, request(name, actor, false)); err != nil {
				t.Fatal(err)
			}
		}
		r.Queue(ctx, r.Locks(), request("b", "x", true))
		_, err := r.Locks().Acquire(ctx, request("a", "y", true))
		p := rig.CheckError(t, err, codes.Aborted, "DEADLOCK")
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
		r := rig.Start(t)
		ctx := rig.Soon(t)
		made, err := r.Leases().Grant(ctx, &pb.GrantRequest{Ttl: rig.Span(time.Minute), Owner: "me", Metadata: map[string]string{"k": "v"}, RequestId: 9})
		if err != nil {
			t.Fatal(err)
		}
		id := made.GetLeaseId()
		if again, err := r.Leases().Grant(ctx, &pb.GrantRequest{Ttl: rig.Span(time.Minute), Owner: "me", Metadata: map[string]string{"k": "v"}, RequestId: 9}); err != nil || again.GetLeaseId() != id {
			t.Errorf("the retry created lease %d, %v", again.GetLeaseId(), err)
		}
		under, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a", "b"}, LeaseId: id, RequestId: 1, LowestOpenRequestId: 1})
		if err != nil {
			t.Fatal(err)
		}
		if under.GetHold().GetTtl().AsDuration() != time.Minute {
			t.Errorf("the grant's TTL is %v", under.GetHold().GetTtl())
		}
		r.Clock.Advance(20 * time.Second)
		got, err := r.Leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id})
		if err != nil {
			t.Fatal(err)
		}
		l := got.GetLease()
		if l.GetOwner() != "me" || l.GetRemaining().AsDuration() != 40*time.Second || l.GetMetadata()["k"] != "v" || l.GetOwn() || l.GetHoldCount() != 1 || len(l.GetHolds()[0].GetLocks()) != 2 {
			t.Errorf("lease %v", l)
		}
		for range 2 { // revoking again succeeds
			if _, err := r.Leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: id, By: "op"}); err != nil {
				t.Fatal(err)
			}
		}
		_, err = r.Leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id})
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "LEASE_ENDED"); p.GetCause() != pb.EndCause_END_CAUSE_REVOKED || p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.Locks().Release(ctx, &pb.ReleaseRequest{LeaseId: id, Token: under.GetHold().GetToken()})
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD"); p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.Leases().Get(ctx, &pb.GetLeaseRequest{LeaseId: id + 1000})
		rig.CheckError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
		_, err = r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, LeaseId: id + 1000})
		rig.CheckError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
		_, err = r.Leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: id + 1000})
		rig.CheckError(t, err, codes.NotFound, "LEASE_NOT_FOUND")
	})
}

func TestForceRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		g := r.Acquire("a", time.Minute)
		if _, err := r.Locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "a", Token: g.GetToken(), By: "op"}); err != nil {
			t.Fatal(err)
		}
		_, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "a", Token: g.GetToken(), LeaseId: g.GetLeaseId()})
		if p := rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD"); p.GetCause() != pb.EndCause_END_CAUSE_FORCE_RELEASED || p.GetBy() != "op" {
			t.Errorf("problem: %v", p)
		}
		_, err = r.Locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "a", By: "op"})
		rig.CheckError(t, err, codes.FailedPrecondition, "NOT_HELD")
	})
}

func TestAbandonUndoesAGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		if _, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute), RequestId: 3}); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := r.Locks().Abandon(ctx, &pb.AbandonRequest{RequestId: 3}); err != nil {
				t.Fatal(err)
			}
		}
		if h := r.Get("a").GetHolders(); len(h) > 0 {
			t.Errorf("held by %v", h)
		}
	})
}

func TestListInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		for n := range 25 {
			r.Acquire(fmt.Sprintf("jobs/%02d", n), time.Hour)
		}
		r.Acquire("other", time.Hour)
		var names []string
		req := &pb.ListRequest{Prefix: "jobs/", PageSize: 10}
		for pages := 1; ; pages++ {
			resp, err := r.Locks().List(rig.Soon(t), req)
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
			resp, err := r.Leases().List(rig.Soon(t), lreq)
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
		r := rig.Start(t)
		for n := range 150 {
			if _, err := r.Locks().Acquire(rig.Soon(t), &pb.AcquireRequest{Names: []string{"pool"}, Mode: pb.Mode_MODE_SHARED, Limit: 200, Ttl: rig.Span(time.Hour), Owner: fmt.Sprint("w", n)}); err != nil {
				t.Fatal(err)
			}
		}
		r.Acquire("other", time.Hour)
		for _, row := range []struct {
			owner, principal string
			want             int
		}{{"w149", "", 1}, {"w149", "anonymous", 1}, {"w149", "token:ann", 0}, {"w150", "", 0}, {"", "anonymous", 2}, {"", "", 2}} {
			resp, err := r.Locks().List(rig.Soon(t), &pb.ListRequest{Owner: row.owner, Principal: row.principal})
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
		r := rig.Start(t)
		r.Acquire("semaphore", time.Hour)
		before, err := r.Cluster().Status(rig.Soon(t), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		ok := func(change func(*pb.AcquireRequest)) *pb.AcquireRequest {
			req := &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Minute)}
			change(req)
			return req
		}
		for _, c := range []struct {
			what, field string
			call        func(context.Context) error
		}{
			{"no name", "names", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Names = nil }))},
			{"empty name", "name", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Names = []string{""} }))},
			{"name of 513 bytes", "name", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Names = []string{strings.Repeat("n", 513)} }))},
			{"65 names", "names", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Names = strings.Split(strings.Repeat("n", 65), "") }))},
			{"a name twice", "names", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Names = []string{"a", "b", "a"} }))},
			{"no TTL", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Ttl = nil }))},
			{"TTL 0", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Ttl = rig.Span(0) }))},
			{"negative TTL", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Ttl = rig.Span(-time.Second) }))},
			{"TTL of 100 years", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Ttl = rig.Span(100 * 365 * 24 * time.Hour) }))},
			{"TTL that overflows", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Ttl = &durationpb.Duration{Seconds: 1 << 40} }))},
			{"limit of an exclusive lock", "limit", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Limit = 2 }))},
			{"unknown mode", "mode", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Mode = 7 }))},
			{"negative wait", "wait", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Wait = rig.Span(-1) }))},
			{"negative lock-delay", "lock_delay", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.LockDelay = rig.Span(-1) }))},
			{"lock-delay of a day", "lock_delay", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.LockDelay = rig.Span(24 * time.Hour) }))},
			{"metadata over 4 KiB", "metadata", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Metadata = map[string]string{"k": strings.Repeat("v", 4096)} }))},
			{"1 MiB of metadata", "request", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Metadata = map[string]string{"k": strings.Repeat("v", 1<<20)} }))},
			{"owner over 256 bytes", "owner", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Owner = strings.Repeat("o", 257) }))},
			{"actor over 256 bytes", "actor", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.Actor = strings.Repeat("o", 257) }))},
			{"request ID in the server's range", "request_id", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.RequestId = 1 << 63 }))},
			{"TTL and lease", "ttl", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.LeaseId = 1 }))},
			{"lowest open without lease", "lowest_open_request_id", acquireCall(r, ok(func(q *pb.AcquireRequest) { q.RequestId, q.LowestOpenRequestId = 5, 4 }))},
			{"release of token 0", "token", func(ctx context.Context) error {
				_, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "semaphore"})
				return err
			}},
			{"release without name or lease", "name", func(ctx context.Context) error {
				_, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Token: 1})
				return err
			}},
			{"check of token 0", "token", func(ctx context.Context) error {
				_, err := r.Locks().CheckToken(ctx, &pb.CheckTokenRequest{Name: "a"})
				return err
			}},
			{"get without name", "name", func(ctx context.Context) error {
				_, err := r.Locks().Get(ctx, &pb.GetRequest{})
				return err
			}},
			{"force-release with an oversized by", "by", func(ctx context.Context) error {
				_, err := r.Locks().ForceRelease(ctx, &pb.ForceReleaseRequest{Name: "semaphore", By: strings.Repeat("b", 257)})
				return err
			}},
			{"abandon of nothing", "request_id", func(ctx context.Context) error {
				_, err := r.Locks().Abandon(ctx, &pb.AbandonRequest{})
				return err
			}},
			{"lease with TTL 0", "ttl", func(ctx context.Context) error {
				_, err := r.Leases().Grant(ctx, &pb.GrantRequest{})
				return err
			}},
			{"revoke with an oversized by", "by", func(ctx context.Context) error {
				_, err := r.Leases().Revoke(ctx, &pb.RevokeRequest{LeaseId: 1, By: strings.Repeat("b", 257)})
				return err
			}},
			{"lease page token", "page_token", func(ctx context.Context) error {
				_, err := r.Leases().List(ctx, &pb.ListLeasesRequest{PageToken: "YQ"})
				return err
			}},
		} {
			err := c.call(rig.Soon(t))
			p := rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
			if p.GetField() != c.field {
				t.Errorf("%s: field %q (%v), want %q", c.what, p.GetField(), err, c.field)
			}
			if m := status.Convert(err).Message(); m == "" || strings.Contains(m, "\n") || !strings.HasPrefix(m, c.field+": ") {
				t.Errorf("%s: message %q", c.what, m)
			}
		}
		after, err := r.Cluster().Status(rig.Soon(t), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if after.GetRevision() != before.GetRevision() || after.GetLeases() != 1 || after.GetLocks() != 1 {
			t.Errorf("before %v\nafter  %v", before, after)
		}
	})
}

func acquireCall(r *rig.Server, req *pb.AcquireRequest) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := r.Locks().Acquire(ctx, req)
		return err
	}
}

// TestServerLimits checks that the error names the limit that was reached.
func TestServerLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.Bounds.MaxLeases, c.Bounds.MaxLocks, c.Bounds.MaxWaiters = 4, 3, 1 })
		ctx := rig.Soon(t)
		for _, name := range []string{"a", "b", "c"} {
			r.Acquire(name, time.Hour)
		}
		_, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"d"}, Ttl: rig.Span(time.Hour)})
		rig.CheckError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
		if m := status.Convert(err).Message(); m != "the server has reached its limit of 3 locks" {
			t.Errorf("message %q", m)
		}
		made, err := r.Leases().Grant(ctx, &pb.GrantRequest{Ttl: rig.Span(time.Hour)})
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.Leases().Grant(ctx, &pb.GrantRequest{Ttl: rig.Span(time.Hour)})
		rig.CheckError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
		if _, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "c", Token: r.Get("c").GetHolders()[0].GetToken()}); err != nil {
			t.Fatal(err)
		}
		wait := func() *pb.AcquireRequest {
			return &pb.AcquireRequest{Names: []string{"a"}, LeaseId: made.GetLeaseId(), WaitForever: true}
		}
		r.Queue(ctx, r.Locks(), wait())
		_, err = r.Locks().Acquire(ctx, wait())
		rig.CheckError(t, err, codes.ResourceExhausted, "RESOURCE_EXHAUSTED")
	})
}

// TestFullQueueNeverBlocksRelease checks that waiters do not starve a release, even with one worker.
func TestFullQueueNeverBlocksRelease(t *testing.T) {
	for _, workers := range []int{1, 0} {
		t.Run(fmt.Sprint("workers ", workers), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rig.Start(t, func(c *server.Config) { c.MaxWorkers = workers })
				g := r.Acquire("a", time.Hour)
				var waiting []<-chan rig.AcquireResult
				for range 30 {
					waiting = append(waiting, r.Queue(rig.Soon(t), r.Locks(), &pb.AcquireRequest{Names: []string{"a"}, Ttl: rig.Span(time.Hour), WaitForever: true}))
				}
				for _, done := range waiting {
					if _, err := r.Locks().Release(rig.Soon(t), &pb.ReleaseRequest{Name: "a", Token: g.GetToken()}); err != nil {
						t.Fatal(err)
					}
					a := <-done
					if a.Err != nil {
						t.Fatal(a.Err)
					}
					g = a.Grant
				}
			})
		})
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		w := r.Watch("jobs/", 0)
		r.Acquire("other", time.Hour)
		resp, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: []string{"jobs/a", "jobs/b", "x"}, Ttl: rig.Span(time.Hour), Owner: "me"})
		if err != nil {
			t.Fatal(err)
		}
		g := resp.GetHold()
		for _, name := range []string{"jobs/a", "jobs/b"} { // one event for each watched lock
			if e := w.Expect(pb.Event_KIND_GRANTED); e.GetName() != name || e.GetToken() != g.GetToken() || e.GetFloor() != g.GetToken() || e.GetOwner() != "me" || e.GetLeaseId() != g.GetLeaseId() || !e.GetTime().AsTime().Equal(r.Clock.Now().UTC()) {
				t.Errorf("event %v", e)
			}
		}
		seen := w.At
		w.Cancel() // the stream breaks
		if _, err := r.Locks().Release(ctx, &pb.ReleaseRequest{Name: "x", Token: g.GetToken()}); err != nil {
			t.Fatal(err)
		}
		r.Acquire("jobs/a", time.Hour)
		resumed := r.Watch("jobs/", seen+1)
		for _, name := range []string{"jobs/a", "jobs/b"} {
			if e := resumed.Expect(pb.Event_KIND_ENDED); e.GetName() != name || e.GetCause() != pb.EndCause_END_CAUSE_RELEASED {
				t.Errorf("event %v", e)
			}
		}
		if e := resumed.Expect(pb.Event_KIND_GRANTED); e.GetName() != "jobs/a" {
			t.Errorf("event %v", e)
		}
		// A watch can continue from the revision of a listing.
		list, err := r.Locks().List(ctx, &pb.ListRequest{Prefix: "jobs/"})
		if err != nil {
			t.Fatal(err)
		}
		onward := r.Watch("", list.GetRevision()+1)
		r.Acquire("y", time.Hour)
		if e := onward.Expect(pb.Event_KIND_GRANTED); e.GetName() != "y" {
			t.Errorf("event %v", e)
		}
		stream, err := r.Locks().Watch(ctx, &pb.WatchRequest{FromRevision: 1 << 40})
		if err == nil {
			_, err = stream.Recv()
		}
		rig.CheckError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}

// TestIdleWatchCanResume checks that an idle watch receives the current revision, so that it can
// resume after many events on other locks.
func TestIdleWatchCanResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx := rig.Soon(t)
		stream, err := r.Locks().Watch(ctx, &pb.WatchRequest{Prefix: "quiet/"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
		cycles(r, 20_000/4) // the ring keeps 16,384 events
		store, err := r.Cluster().Status(ctx, &pb.StatusRequest{})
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
		resumed := r.Watch("quiet/", at+1)
		r.Acquire("quiet/a", time.Hour)
		resumed.Expect(pb.Event_KIND_GRANTED)
	})
}

// TestSlowWatcherBlocksNoOtherClient checks that the server keeps only a slow watcher's position,
// and ends the watch with an error once it has fallen too far behind.
func TestSlowWatcherBlocksNoOtherClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		// Use a fixed window size, so that flow control soon blocks the stream.
		narrow := r.Dial(grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
		stream, err := pb.NewLockServiceClient(narrow).Watch(ctx, &pb.WatchRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil { // the watch is established; stop reading from it
			t.Fatal(err)
		}
		cycle := func(names []string) error {
			resp, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Hour)})
			if err != nil {
				return err
			}
			_, err = r.Locks().Release(ctx, &pb.ReleaseRequest{Name: names[0], Token: resp.GetHold().GetToken()})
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
		cycles(r, 2*16_384/4)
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
		rig.CheckError(t, err, codes.OutOfRange, "OUT_OF_RANGE")
	})
}
