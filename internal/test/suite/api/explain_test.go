package api

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jonboulle/clockwork"
	"google.golang.org/grpc/codes"

	"github.com/distlock/distlock/internal/server"
	"github.com/distlock/distlock/internal/test/kit/rig"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// TestExplainHidesUnreadableLocks builds a chain that leaves the readable locks in both possible
// ways: through a holder's wait, and through a request for several locks.
func TestExplainHidesUnreadableLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.StartWithPolicy(t, rig.TwoRoles, "ann", "op")
		ann, op := g.As(t, "token:ann"), g.As(t, "token:op")
		ask := func(owner string, names ...string) {
			go g.Locks().Acquire(op, &pb.AcquireRequest{Names: names, Ttl: rig.Span(time.Hour), Owner: owner, Actor: owner, WaitForever: true})
			synctest.Wait()
		}
		ask("secret holder", "b/secret")
		ask("holder", "a/held")
		ask("holder", "b/secret")
		ask("blocked twice", "a/held", "b/secret")
		ask("head", "a/free", "b/secret")
		for _, consistency := range consistencies {
			for name, want := range map[string]pb.WaitReason{"a/held": pb.WaitReason_WAIT_REASON_HELD, "a/free": pb.WaitReason_WAIT_REASON_OTHER_LOCK} {
				req := &pb.ExplainRequest{Name: name, Consistency: consistency}
				if all, err := g.Locks().Explain(op, req); !strings.Contains(all.String(), "secret holder") {
					t.Errorf("the operator got %v, %v, want the secret holder", all, err)
				}
				got, err := g.Locks().Explain(ann, req)
				if err != nil || strings.Contains(got.String(), "secret") {
					t.Fatalf("ann got %v, %v, want no secret", got, err)
				}
				if blockers := got.GetParties()[got.GetWaiters()[0]].GetBlockers(); len(blockers) != 1 || blockers[0].GetReason() != want {
					t.Errorf("%s: blockers = %v, want only %v", name, blockers, want)
				}
			}
			_, err := g.Locks().Explain(ann, &pb.ExplainRequest{Name: "b/secret", Consistency: consistency})
			rig.CheckError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
		}
	})
}

// TestExplainAfterFailover checks that the time which a new leader gives a lease is no renewal.
func TestExplainAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t, func(c *server.Config) { c.Clock = clockwork.NewRealClock() })
		old := all.Leader()
		live := old.Acquire("live", time.Minute)
		old.Acquire("dead", time.Minute)
		time.Sleep(15 * time.Second) // too early for a mark
		if err := old.Stop(); err != nil {
			t.Fatal(err)
		}
		leader := all[1:].Leader()
		check := func(name string, want pb.Party_Renewal) {
			t.Helper()
			got, err := leader.Locks().Explain(rig.Soon(t), &pb.ExplainRequest{Name: name})
			if err != nil || len(got.GetParties()) != 1 || got.GetParties()[0].GetRenewal() != want {
				t.Errorf("%s: got %v, %v, want one holder with %v", name, got, err, want)
			}
		}
		time.Sleep(20 * time.Second)
		if _, err := leader.Leases().KeepAlive(rig.Soon(t), &pb.KeepAliveRequest{LeaseIds: []uint64{live.GetLeaseId()}}); err != nil {
			t.Fatal(err)
		}
		check("live", pb.Party_RENEWAL_ON_TIME)
		check("dead", pb.Party_RENEWAL_UNSPECIFIED)
		time.Sleep(15 * time.Second)
		check("dead", pb.Party_RENEWAL_LATE)
	})
}

// TestExplainThroughFollower checks that only the leader judges renewals.
func TestExplainThroughFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := rig.StartThree(t)
		all.Leader().Acquire("a", time.Minute)
		for range 160 { // a member would take one large step for a freeze
			all[0].Clock.Advance(250 * time.Millisecond)
			synctest.Wait()
		}
		time.Sleep(time.Second) // the followers apply the last entry
		for consistency, want := range map[pb.Consistency]pb.Party_Renewal{
			pb.Consistency_CONSISTENCY_LINEARIZABLE: pb.Party_RENEWAL_LATE, pb.Consistency_CONSISTENCY_STALE: pb.Party_RENEWAL_UNSPECIFIED,
		} {
			got, err := all[1].Locks().Explain(rig.Soon(t), &pb.ExplainRequest{Name: "a", Consistency: consistency})
			if err != nil || len(got.GetParties()) != 1 || got.GetParties()[0].GetRenewal() != want {
				t.Errorf("%v: got %v, %v, want one holder with %v", consistency, got, err, want)
			}
		}
		_, err := all[1].Locks().Explain(rig.Soon(t), &pb.ExplainRequest{})
		rig.CheckError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT")
	})
}
