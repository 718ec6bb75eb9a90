package api

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
	"github.com/distlock/distlock/proto/reason"
)

func tryAcquire(ctx context.Context, r *rig.Server, owner string, names ...string) error {
	_, err := r.Locks().Acquire(ctx, &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Hour), Owner: owner})
	return err
}

func TestRefusalsAreCountedByLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rig.Start(t, func(c *server.Config) { c.Clock = clockwork.NewRealClock() })
		r.Acquire("a", time.Hour)
		began := time.Now()
		rig.CheckError(t, tryAcquire(t.Context(), r, "first", "a", "free"), codes.Aborted, reason.LockHeld)
		time.Sleep(time.Minute)
		lease, err := r.Leases().Grant(t.Context(), &pb.GrantRequest{Ttl: rig.Span(time.Hour), Owner: "second"})
		if err != nil {
			t.Fatal(err)
		}
		wait := &pb.AcquireRequest{Names: []string{"a"}, LeaseId: lease.GetLeaseId(), Wait: rig.Span(time.Second)}
		err = r.StreamOne(t.Context(), &pb.Operation{Id: 1, Call: &pb.Operation_Acquire{Acquire: wait}}, false)
		if status.Code(err) != codes.Aborted {
			t.Fatalf("the wait ended with %v, want a timeout", err)
		}

		got := r.Get("a").GetRefusals()
		if got.GetCount() != 2 || !got.GetSince().AsTime().Equal(began) || got.GetOwner() != "second" || got.GetReason() != reason.WaitTimeout {
			t.Errorf("refusals = %v, want 2 since %v, the last a timeout of second", got, began)
		}
		if explained, _ := r.Locks().Explain(t.Context(), &pb.ExplainRequest{Name: "a"}); !proto.Equal(explained.GetLock().GetRefusals(), got) {
			t.Errorf("Explain has the refusals %v, want %v", explained.GetLock().GetRefusals(), got)
		}
		if got := r.Get("free").GetRefusals(); got != nil {
			t.Errorf("the lock that was free has the refusals %v", got)
		}
	})
}

func TestRefusalsStartAgainWithEachLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t)
		first := all.Leader()
		first.Acquire("a", time.Hour)
		rig.CheckError(t, tryAcquire(t.Context(), all[1], "app", "a"), codes.Aborted, reason.LockHeld)
		if got := all[2].Get("a").GetRefusals(); got.GetCount() != 1 {
			t.Errorf("refusals through followers = %v, want 1", got)
		}
		for _, to := range []*rig.Server{all[1], first} {
			if _, err := first.Cluster().TransferLeadership(t.Context(), &pb.TransferLeadershipRequest{Id: to.Config.NodeID}); err != nil {
				t.Fatal(err)
			}
		}
		if got := first.Get("a").GetRefusals(); got != nil {
			t.Errorf("refusals = %v, which omits those of the other leader; want none", got)
		}
	})
}

const cappedPolicy = `
roles:
  a: {rules: [{prefix: "a/", allow: [acquire, read]}]}
  keeper: {rules: [{prefix: "", allow: [admin]}, {prefix: "a/", allow: [read]}]}
caps: [{principals: ["token:ann"], max-leases: 3, max-waiters: 1}]
bindings:
  - {role: a, principals: ["token:ann"]}
  - {role: keeper, principals: ["token:keeper"]}
  - {role: operator, principals: ["token:op"]}
`

func healthAs(g *rig.AuthServer, principal string) *pb.HealthResponse {
	g.T.Helper()
	health, err := g.Cluster().Health(g.As(g.T, principal), &pb.HealthRequest{})
	if err != nil {
		g.T.Fatal(err)
	}
	return health
}

func TestRefusalsOfUnreadableLocksAreHidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, cappedPolicy, "ann", "keeper", "op")
		rig.CheckError(t, tryAcquire(g.As(t, "token:ann"), g.Server, "app", "secret"), codes.PermissionDenied, reason.PermissionDenied)
		all := healthAs(g, "token:op")
		for _, list := range [][]*pb.Refusals{all.GetRefusedLocks(), all.GetRefusedPrincipals()} {
			if len(list) != 1 || list[0].GetName() != "secret" || list[0].GetPrincipal() != "token:ann" || list[0].GetReason() != reason.PermissionDenied {
				t.Errorf("the operator sees %v, want the denial of token:ann", list)
			}
		}
		if got := healthAs(g, "token:keeper").String(); strings.Contains(got, "secret") {
			t.Errorf("a caller that may not read the lock sees %s", got)
		}
	})
}

func TestCapIsReportedWithItsOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, cappedPolicy, "ann", "keeper", "op")
		for name, owner := range map[string]string{"a/1": "leaky", "a/2": "leaky", "a/3": "app"} {
			if err := tryAcquire(g.As(t, "token:ann"), g.Server, owner, name); err != nil {
				t.Fatal(err)
			}
		}
		want := &pb.CapReached{
			Principal: "token:ann", Cap: "max-leases", Used: 3, Most: 3, Owners: []*pb.OwnerUsage{{Owner: "leaky", Used: 2}, {Owner: "app", Used: 1}},
		}
		const metric = `distlock_cap_reached{cap="max-leases",owners="\"leaky\" has 2, \"app\" has 1",principal="token:ann"} 3`
		advance := func(d time.Duration) {
			g.Clock.Advance(d)
			time.Sleep(time.Second) // for the log to commit the expiries
		}
		check := func(wantMetric bool) {
			t.Helper()
			advance(11 * time.Second)
			if got := healthAs(g, "token:op").GetCaps(); len(got) != 1 || !proto.Equal(got[0], want) {
				t.Errorf("caps = %v, want %v", got, want)
			}
			if got := g.DoHTTPAs(g.As(t, "token:op"), "/metrics", "").Body; strings.Contains(got, metric) != wantMetric {
				t.Errorf("the metrics contain %s: %t, want %t", metric, !wantMetric, wantMetric)
			}
		}
		check(false)
		_, err := g.Leases().Grant(g.As(t, "token:ann"), &pb.GrantRequest{Ttl: rig.Span(time.Hour)})
		rig.CheckError(t, err, codes.ResourceExhausted, reason.ResourceExhausted)
		want.Refused = 1
		check(true)
		advance(10 * time.Minute) // an hourly job is refused rarely
		check(true)
		advance(time.Hour)
		advance(time.Minute)
		if got := g.DoHTTPAs(g.As(t, "token:op"), "/metrics", "").Body; strings.Contains(got, "distlock_cap_reached") {
			t.Error("the cap is still reported after the leases have expired")
		}
	})
}

// TestClosedLocksCountTowardTheCap leaks minimum hold times, which outlive their leases.
func TestClosedLocksCountTowardTheCap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, strings.Replace(cappedPolicy, "max-leases: 3", "max-locks: 2", 1), "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		for _, name := range []string{"a/1", "a/2"} {
			resp, err := g.Locks().Acquire(ann, &pb.AcquireRequest{Names: []string{name}, Ttl: rig.Span(time.Minute), HoldAtLeast: rig.Span(time.Hour), Owner: "leaky"})
			if err == nil {
				_, err = g.Locks().Release(ann, &pb.ReleaseRequest{LeaseId: resp.GetHold().GetLeaseId(), Token: resp.GetHold().GetToken()})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		rig.CheckError(t, tryAcquire(ann, g.Server, "leaky", "a/3"), codes.ResourceExhausted, reason.ResourceExhausted)
		if err := tryAcquire(op, g.Server, "other", "a/3"); err != nil {
			t.Errorf("another principal's request = %v", err)
		}
		want := &pb.CapReached{Principal: "token:ann", Cap: "max-locks", Used: 2, Most: 2, Refused: 1, Owners: []*pb.OwnerUsage{{Owner: "leaky", Used: 2}}}
		if caps := healthAs(g, "token:op").GetCaps(); len(caps) != 1 || !proto.Equal(caps[0], want) {
			t.Errorf("caps = %v, want %v", caps, want)
		}
		for filter, want := range map[*pb.ListRequest]int{{Principal: "token:ann"}: 2, {Principal: "token:ann", Owner: "other"}: 0, {Owner: "leaky"}: 0} {
			if list, err := g.Locks().List(op, filter); err != nil || len(list.GetLocks()) != want {
				t.Errorf("List(%v) = %v, %v; want %d locks", filter, list, err, want)
			}
		}
	})
}
